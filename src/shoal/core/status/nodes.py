"""Finds what is wrong with nodes: some are down, the quorum is at risk, or a disk is nearly full. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.status.causes import affecting, services_of
from shoal.core.status.notifications.waits import Waits
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.monitoring import DiskReport
from shoal.model.objects import Node, Task, node_name
from shoal.model.records import RecordKind
from shoal.model.states import Availability, NodeState
from shoal.model.status.finding import RISK, Finding, undecided
from shoal.model.status.kinds import DISK, NODE, QUORUM

# by node id, only of those whose disks are nearly full
FULL_DISKS = RecordKind("full-disk", DiskReport)


def node_findings(view: SwarmView, waits: Waits) -> Iterator[Finding]:
    disks = FULL_DISKS.all(view)
    for node in view.nodes():
        name = node_name(node, node.id)
        if node.status.state == NodeState.UNKNOWN:
            yield undecided(NODE, node.id)
        # a node is drained before it is switched off on purpose
        elif is_down(node) and node.spec.availability != Availability.DRAIN:
            services = services_of(view, _tasks_that_need(view, node))
            yield Finding(
                kind=NODE,
                subject_id=node.id,
                subject=name,
                text=f"node {name} is down: {node.status.message or 'it does not answer'}{affecting(services)}",
                since_ns=node.meta.updated_at_ns,
                services=services,
                patience_ns=waits.planned_ns if shutdown_stage(node) else 0,
                remedy=f"start its host and shoald, or retire it with `shoal node update --availability drain {name}`",
                over_text=f"node {name} is no longer missing",
                may_pass=True,
            )
        if node.id in disks:
            yield Finding(
                kind=DISK,
                since_ns=FULL_DISKS.created_at_ns(view, node.id),
                subject_id=node.id,
                subject=name,
                text=f"a disk of node {name} is nearly full: {disks[node.id].text}",
                remedy="see `shoal system df` on that node; remove what isn't needed, or enlarge the disk",
                over_text=f"the disks of node {name} have space again",
            )
    yield from _quorum(list(view.nodes()), waits)


def _tasks_that_need(view: SwarmView, node: Node) -> Iterator[Task]:
    yield from view.tasks_of_node(node.id)
    for service in view.services():
        yield from (
            task for task in view.tasks_of_service(service.id) if task.awaited_node_id == node.id and task.is_wanted
        )


def _quorum(nodes: list[Node], waits: Waits) -> Iterator[Finding]:
    """A swarm of one or two managers never has one to spare. That is its owner's choice, and only a risk."""
    managers = [node for node in nodes if node.manager_status is not None]
    down = sorted(node_name(node, node.id) for node in managers if is_down(node))
    if down and len(managers) - len(down) <= len(managers) // 2 + 1:
        yield Finding(
            kind=QUORUM,
            subject_id="",
            subject="swarm",
            text=f"one more failure would cost the majority: {len(managers) - len(down)} of {len(managers)} managers "
            f"are up, without {', '.join(down)}",
            remedy="bring the missing managers back, or demote them and promote other nodes",
            over_text="the majority of managers is no longer at risk",
            since_ns=max(node.meta.updated_at_ns for node in managers if is_down(node)),
            patience_ns=waits.planned_ns if all(shutdown_stage(node) for node in managers if is_down(node)) else 0,
            may_pass=True,
        )
    elif any(node.status.state == NodeState.UNKNOWN for node in managers):
        yield undecided(QUORUM, "")
    elif len(managers) in (1, 2) and len(nodes) > 1:
        yield Finding(
            kind=QUORUM,
            subject_id="",
            subject="swarm",
            severity=RISK,
            since_ns=max(node.meta.created_at_ns for node in nodes),
            text=f"the swarm has no manager to spare: it has {len(managers)}, and repairs nothing while one is away",
            remedy="have three managers: `shoal node promote NODE`",
        )


def no_leader(view: SwarmView, since_ns: int) -> Finding:
    """Return the finding of a manager that knows no leader."""
    services = tuple(sorted(service.spec.name for service in view.services()))
    return Finding(
        kind=QUORUM,
        subject_id="leader",
        subject="swarm",
        text="the swarm has no leader: tasks continue, but nothing is repaired, and this list may be outdated"
        + affecting(services),
        since_ns=since_ns,
        services=services,
        remedy="start more than half of the managers; `shoal doctor` shows which can be reached",
    )
