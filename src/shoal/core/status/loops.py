"""Finds leader loops that keep failing. Pure.

A loop retries after an error, so a lasting error would show only in the leader's log. If a loop has failed for one
service for two minutes, a record makes that a finding on every manager. The record goes when the failure ends.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.model.findings import causes
from shoal.model.objects import node_name
from shoal.model.records import RecordKind
from shoal.model.status.finding import Finding

LASTING_SECONDS = 120.0
# a loop that fails for every object must not flood the webhook
MAX_OBJECTS_PER_LOOP = 5


class Failing(NamedTuple):
    """For how long a loop has failed at something, and why. Without `object_id`, no single object is to blame."""

    seconds: float
    reason: str
    object_id: str = ""


class LoopFailure(Struct):
    reason: str


FAILING_LOOPS = RecordKind("failing-loop", LoopFailure)


def plan_loop_failures(view: SwarmView, failures: Mapping[str, Iterable[Failing]]) -> list[Action]:
    """Store the failures that last. `failures`: those of each loop, by its name."""
    stored = FAILING_LOOPS.all(view)
    actions = []
    current: set[str] = set()
    for name, of_loop in failures.items():
        # sorted by duration, so the longest failure of an object overwrites the others
        longest = {_key(name, failure.object_id): failure for failure in sorted(of_loop)}
        current.update(longest)
        lasting = [key for key in sorted(longest.keys() - stored.keys()) if longest[key].seconds >= LASTING_SECONDS]
        free_count = MAX_OBJECTS_PER_LOOP - len(longest.keys() & stored.keys())
        actions += [
            FAILING_LOOPS.put(view, key, LoopFailure(reason=longest[key].reason)) for key in lasting[:free_count]
        ]
    return [FAILING_LOOPS.remove(view, key) for key in stored if key not in current] + actions


def loop_findings(view: SwarmView) -> Iterator[Finding]:
    for key, failure in FAILING_LOOPS.all(view).items():
        name, _, object_id = key.partition("/")
        yield loop_finding(view, name, object_id, failure.reason, FAILING_LOOPS.created_at_ns(view, key))


def loop_finding(view: SwarmView, name: str, object_id: str, reason: str, since_ns: int = 0) -> Finding:
    service = view.service(object_id)
    step = f'"{name}" for {_describe(view, object_id)}' if object_id else f'"{name}"'
    services = (service.spec.name,) if service is not None else ()
    return causes.FAILING_LOOP.about(name, since_ns, id=_key(name, object_id), step=step, why=reason, services=services)


def _key(loop_name: str, object_id: str) -> str:
    return f"{loop_name}/{object_id}" if object_id else loop_name


def _describe(view: SwarmView, object_id: str) -> str:
    service = view.service(object_id)
    if service is not None:
        return f"service {service.spec.name}"
    node = view.node(object_id)
    if node is not None:
        return f"node {node_name(node, object_id)}"
    containers = (f"container {task.container.name}" for task in view.tasks_of_service(object_id) if task.container)
    # other objects, such as host names, are known by their keys
    return next(containers, object_id)
