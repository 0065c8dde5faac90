"""Finds work that waits for a quorum, quorums that wouldn't survive a failure, and missing primaries. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import partial

from shoal.core.members.primary import primary_of
from shoal.core.members.quorum import MIN_MEMBERS, has_members
from shoal.core.services.defaults import wanted_replicas
from shoal.core.settings.service import PRIMARY, QUORUM
from shoal.core.status.notifications.waits import Waits
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.members import PRIMARIES
from shoal.model.objects import Service, Task, node_name
from shoal.model.states import HostState
from shoal.model.status import kinds
from shoal.model.status.finding import RISK, Finding


def member_findings(view: SwarmView, service: Service, waits: Waits) -> Iterator[Finding]:
    name, chosen = service.spec.name, PRIMARIES.get(view, service.id)
    if chosen is None and not has_members(service):
        return
    tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
    finding = partial(Finding, subject=name, services=(name,), may_pass=True)
    if kept := next((task for task in tasks if task.kept_because), None):
        yield finding(
            kind=kinds.MEMBERS,
            subject_id=f"{service.id}/waiting",
            since_ns=kept.meta.updated_at_ns,
            text=f"an update, a drain or scaling down waits: {kept.kept_because}",
            remedy=f"see `shoal service ps --no-trunc {name}`; to go on regardless, remove the label {QUORUM}",
            over_text=f"nothing waits for the members of service {name} any more",
            patience_ns=waits.planned_ns,
        )
    if has_members(service) and (risk := _risk(view, service, tasks)):
        yield finding(
            kind=kinds.MEMBERS, subject_id=service.id, severity=RISK, text=f"service {name} {risk[0]}", remedy=risk[1]
        )
    primary = primary_of(view, service.id)
    node = view.node(primary.node_id) if primary is not None else None
    is_lost = node is None or (is_down(node) and node.status.host == HostState.LOST)
    if (
        chosen is not None
        and is_lost
        and tasks
        and all(PRIMARY.is_set(view.revision_of(each).spec.labels) for each in tasks)
    ):
        yield finding(
            kind=kinds.PRIMARY,
            subject_id=service.id,
            since_ns=node.meta.updated_at_ns if node is not None else chosen.since_ns,
            text=f"service {name} has no primary, so its clients get no answer: no ready task passes {PRIMARY}",
            remedy=f"read `shoal service logs {name}`, and try the command in each task",
            over_text=f"service {name} has a primary again",
        )


def _risk(view: SwarmView, service: Service, tasks: list[Task]) -> tuple[str, str] | None:
    if 0 < wanted_replicas(service) < MIN_MEMBERS:
        return "has too few members to survive a failure", f"`shoal service scale {service.spec.name}={MIN_MEMBERS}`"
    counts = Counter(node_id for node_id, _ in {(task.node_id, task.slot) for task in tasks} if node_id)
    if doubled := sorted(node_name(view.node(each), each) for each, count in counts.items() if count > 1):
        return f"has several members on node {doubled[0]}", "move one to a free node: `shoal volume move VOLUME NODE`"
    return None
