"""Finds what is wrong with nodes: some are down, the quorum is at risk, or a disk is nearly full or fails. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.cluster.node_references import node_reference
from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.cluster.sick_nodes import DISK_FAULTS, LOST_VOTES, can_vote
from shoal.core.status.causes import affecting, services_of
from shoal.core.status.notifications.waits import Waits
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.monitoring import DiskFault, DiskReport
from shoal.model.objects import Node, Task, node_name
from shoal.model.records import RecordKind
from shoal.model.states import Availability, NodeState
from shoal.model.status.finding import FAILURE, RISK, Finding, undecided
from shoal.model.status.kinds import DISK, NODE, QUORUM, ROTATION

# by node id, only of those whose disks are nearly full
FULL_DISKS = RecordKind("full-disk", DiskReport)


def node_findings(view: SwarmView, waits: Waits) -> Iterator[Finding]:
    disks, faults, lost_votes = FULL_DISKS.all(view), DISK_FAULTS.all(view), LOST_VOTES.all(view)
    waiting = _tasks_by_awaited_node(view) if any(map(is_down, view.nodes())) else {}
    for node in view.nodes():
        name = node_name(node, node.id)
        if node.status.state == NodeState.UNKNOWN:
            yield undecided(NODE, node.id)
        # a node is drained before it is switched off on purpose
        elif is_down(node) and node.spec.availability != Availability.DRAIN:
            services = services_of(view, (*view.tasks_of_node(node.id), *waiting.get(node.id, ())))
            yield Finding(
                kind=NODE,
                subject_id=node.id,
                subject=name,
                text=f"node {name} is down: {node.status.message or 'it does not answer'}{affecting(services)}",
                since_ns=node.meta.updated_at_ns,
                services=services,
                patience_ns=waits.planned_ns if shutdown_stage(node) else 0,
                remedy="start its host and shoald, or retire it with "
                f"`shoal node update --availability drain {node_reference(view, node)}`",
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
        if node.id in faults and not (faults[node.id].lacks_space and node.id in disks):
            # a disk may have been slow before it stalled
            stored_at_ns = DISK_FAULTS.updated_at_ns if faults[node.id].lasted_ns else DISK_FAULTS.created_at_ns
            found = disk_fault_finding(view, node, faults[node.id], stored_at_ns(view, node.id))
            yield replace(found, is_undecided=is_down(node))
        if node.id in lost_votes and not is_down(node):
            yield _lost_vote(view, node)
    yield from _quorum(view, waits)
    yield from _stalled_rotation(view, waits)


def _stalled_rotation(view: SwarmView, waits: Waits) -> Iterator[Finding]:
    cluster = view.cluster()
    if cluster is None or (rotation := cluster.root_rotation) is None:
        return
    for node in filter(is_down, view.nodes()):
        if rotation.public_key and node.description.certificate_issuer_public_key == rotation.public_key:
            continue
        name, reference = node_name(node, node.id), node_reference(view, node)
        demotion = f"`shoal node demote {reference}` and " if node.manager_status is not None else ""
        yield Finding(
            kind=ROTATION,
            subject_id=node.id,
            subject=name,
            text=f"the rotation of the root certificate waits for node {name}, which is down: "
            "the old root is still trusted",
            since_ns=max(node.meta.updated_at_ns, cluster.meta.updated_at_ns),
            patience_ns=waits.planned_ns if shutdown_stage(node) else 0,
            remedy="start its host and shoald; if it is gone for good, and its data is restored elsewhere, run "
            f"{demotion}`shoal node rm {reference}`",
            over_text=f"the rotation of the root certificate no longer waits for node {name}",
            may_pass=True,
        )


def disk_fault_finding(view: SwarmView, node: Node, fault: DiskFault, since_ns: int) -> Finding:
    """A disk that has filled up continues the finding that it is nearly full. Any other fault is news."""
    name, services = node_name(node, node.id), services_of(view, view.tasks_of_node(node.id))
    what = "is slow" if fault.is_risk else "takes no writes"
    return Finding(
        kind=DISK,
        subject_id=node.id if fault.lacks_space else f"{node.id}/writes",
        subject=name,
        severity=RISK if fault.is_risk else FAILURE,
        since_ns=since_ns - fault.lasted_ns,
        has_exact_start=bool(fault.lasted_ns),
        text=f"a disk of node {name} {what}: {fault.text}{affecting(services)}",
        remedy=fault.remedy,
        over_text=f"the disks of node {name} take writes again",
        services=services,
    )


def _lost_vote(view: SwarmView, node: Node) -> Finding:
    name = node_name(node, node.id)
    return Finding(
        kind=QUORUM,
        subject_id=node.id,
        subject=name,
        since_ns=LOST_VOTES.created_at_ns(view, node.id),
        text=f"manager {name} can't vote, although its node is connected",
        remedy="run `shoal doctor` there: its disk may have failed, or the leader can't connect to it",
        over_text=f"the vote of manager {name} is no longer missing",
        may_pass=True,
        explained_by=f"{QUORUM}/",
    )


def _tasks_by_awaited_node(view: SwarmView) -> dict[str, list[Task]]:
    waiting: dict[str, list[Task]] = {}
    for service in view.services():
        for task in view.tasks_of_service(service.id):
            if task.awaited_node_id and task.is_wanted:
                waiting.setdefault(task.awaited_node_id, []).append(task)
    return waiting


def _quorum(view: SwarmView, waits: Waits) -> Iterator[Finding]:
    """A swarm of one or two managers never has one to spare. That is its owner's choice, and only a risk."""
    nodes = list(view.nodes())
    managers = [node for node in nodes if node.manager_status is not None]
    missing = [node for node in managers if not can_vote(view, node)]
    down = sorted(node_name(node, node.id) for node in missing)
    if down and len(managers) - len(down) <= len(managers) // 2 + 1:
        yield Finding(
            kind=QUORUM,
            subject_id="",
            subject="swarm",
            text=f"one more failure would cost the majority: {len(managers) - len(down)} of {len(managers)} managers "
            f"are up, without {', '.join(down)}",
            remedy="bring the missing managers back, or demote them and promote other nodes",
            over_text="the majority of managers is no longer at risk",
            since_ns=max(LOST_VOTES.created_at_ns(view, node.id) or node.meta.updated_at_ns for node in missing),
            patience_ns=waits.planned_ns if all(shutdown_stage(node) for node in missing) else 0,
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
        text="the swarm has no leader: no task is started or repaired, and this list may be outdated"
        + affecting(services),
        since_ns=since_ns,
        services=services,
        remedy="start more than half of the managers; `shoal doctor` shows which can be reached, and failed disks",
    )
