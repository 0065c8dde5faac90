"""Sums the findings of `shoal status` up for each stack, beside what is live. Pure."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import StrEnum

from shoal.core.deployments import history
from shoal.core.deployments.phases import RUNNING
from shoal.core.orchestrate.comparison import is_same_but_restarted
from shoal.core.orchestrate.phase import is_under_way
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.findings.cause import CAUSES
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.status.finding import FAILURE, UNKNOWN, Finding


class Health(StrEnum):
    """The first that holds counts."""

    # a failure that visitors or other services notice, even if it is silenced
    FAILING = "failing"
    # any other failure, such as that of a job or a backup
    NEEDS_ATTENTION = "needs-attention"
    # it lacks a service of its live deployment
    INCOMPLETE = "incomplete"
    UNKNOWN = "unknown"
    CHANGING = "changing"
    HEALTHY = "healthy"


class Application(Struct):
    """The names are those of the services that differ from the live deployment."""

    health: Health
    changed_by_hand: tuple[str, ...]
    removed_by_hand: tuple[str, ...]


def application(view: SwarmView, stack: str, members: Collection[str], findings: Sequence[Finding]) -> Application:
    """`members`: the services of its live deployment."""
    services = {each.spec.name: each for each in history.services_of(view, stack)}
    own = [each for each in findings if not services.keys().isdisjoint(each.services)]
    removed, last = _removed(view, stack, set(members) - services.keys()), history.last_deployment(view, stack)
    is_deploying = last is not None and last.state.phase in RUNNING
    holds = {
        Health.FAILING: any(each.severity == FAILURE and CAUSES[each.cause].visitors for each in own),
        Health.NEEDS_ATTENTION: any(each.needs_person for each in own),
        Health.INCOMPLETE: bool(removed),
        Health.UNKNOWN: any(each.severity == UNKNOWN for each in own),
        Health.CHANGING: is_deploying or any(map(is_under_way, services.values())),
        Health.HEALTHY: True,
    }
    return Application(
        health=next(health for health in Health if holds[health]),
        changed_by_hand=tuple(sorted(name for name, each in services.items() if _is_changed_by_hand(each))),
        removed_by_hand=removed,
    )


def _is_changed_by_hand(service: Service) -> bool:
    """Starting a scheduled job by hand only scales it."""
    mark = service.manual_change
    if mark is None or (mark.deployed_spec is not None and _is_alike(mark.deployed_spec, service.spec)):
        return False
    return bool(mark.release_at_ns or not has_scheduled_runs(service.spec))


def _is_alike(deployed: ServiceSpec, spec: ServiceSpec) -> bool:
    """Whether a change by hand has been rolled back."""
    return is_same_but_restarted(deployed, spec) and (deployed.mode, deployed.labels) == (spec.mode, spec.labels)


def _removed(view: SwarmView, stack: str, absent: set[str]) -> tuple[str, ...]:
    """Leave out what a deployment has removed itself, such as by its undo."""
    if not absent:
        return ()
    last_changes = {name: change for each in history.history_of(view, stack) for name, change in each.changes.items()}
    return tuple(sorted(name for name in absent if name not in last_changes or last_changes[name].after is not None))
