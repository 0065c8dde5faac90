"""Gives traffic to tasks that still wait for one of their ports, if no other task could take it. Pure.

Suppose that a release closes port 443, which stays published. Its task remains `starting`, so the update can't take it
for a good one. Once the old task is gone, withholding port 80 as well would only take the site down.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.dispatch.traffic_reasons import Reason, Traffic
from shoal.core.tasks.listening import is_partly_open
from shoal.core.view import SwarmView


def with_last_resorts(view: SwarmView, decisions: Iterable[Traffic]) -> list[Traffic]:
    """If none of these tasks of a service serves, those that are partly open do."""
    decisions = list(decisions)
    if any(each.serves for each in decisions):
        return decisions
    return [Traffic(each.task, Reason.LAST_RESORT) if _may_serve(view, each) else each for each in decisions]


def with_last_resorts_by_node(view: SwarmView, decisions: Iterable[Traffic]) -> list[Traffic]:
    """Like `with_last_resorts`, for ports that only the tasks of the visitor's node answer."""
    by_node: dict[str, list[Traffic]] = {}
    for each in decisions:
        by_node.setdefault(each.task.node_id, []).append(each)
    return [each for own in by_node.values() for each in with_last_resorts(view, own)]


def _may_serve(view: SwarmView, traffic: Traffic) -> bool:
    task = traffic.task
    awaits_ports = traffic.reason is Reason.NOT_READY and bool(task.awaited_ports)
    return awaits_ports and is_partly_open(task, view.revision_of(task).spec)
