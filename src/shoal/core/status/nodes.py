"""Finds what is wrong with nodes: some are down, the quorum is at risk, or a disk is nearly full or fails. Pure.

If one of three managers is down, there are two findings: about the node, and that no other manager may fail. A node
whose state is unknown, as after a change of leader, is undecided: its alert neither begins nor ends.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.cluster.node_references import node_reference
from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.cluster.sick_nodes import DISK_FAULTS, LOST_VOTES, can_vote
from shoal.core.settings.service import FAILOVER
from shoal.core.status.failed_tasks import affecting, services_of
from shoal.core.status.notifications.waits import Waits
from shoal.core.status.paths import advice_for_reached_host
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import down_since_ns
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.findings import causes
from shoal.model.monitoring import DiskFault, DiskReport
from shoal.model.objects import Node, Task, node_name
from shoal.model.records import RecordKind
from shoal.model.states import Availability, NodeCause, NodeState
from shoal.model.status.finding import Finding, undecided
from shoal.model.status.kinds import NODE, QUORUM
from shoal.model.status.remedies import single_step

# by node id, only of those whose disks are nearly full
FULL_DISKS = RecordKind("full-disk", DiskReport)


def node_findings(view: SwarmView, waits: Waits) -> Iterator[Finding]:
    disks = FULL_DISKS.all(view)
    faults = DISK_FAULTS.all(view)
    lost_votes = LOST_VOTES.all(view)
    waiting = _tasks_by_awaited_node(view) if any(map(is_down, view.nodes())) else {}
    for node in view.nodes():
        is_refused = node.status.cause == NodeCause.REFUSED
        if node.status.state == NodeState.UNKNOWN and not is_refused:
            yield undecided(NODE, node.id)
        # a node is drained before it is switched off on purpose
        elif is_refused or (is_down(node) and node.spec.availability != Availability.DRAIN):
            services = services_of(view, (*view.tasks_of_node(node.id), *waiting.get(node.id, ())))
            yield causes.NODE_DOWN.about(
                node,
                down_since_ns(view, node),
                why=node.status.message or "it does not answer",
                affected=affecting(services),
                advice=advice_for_reached_host(view, node),
                reference=node_reference(view, node),
                services=services,
                patience_ns=waits.planned_ns if shutdown_stage(node) else 0,
            )
        if node.id in disks:
            yield causes.FULL_DISK.about(node, FULL_DISKS.created_at_ns(view, node.id), why=disks[node.id].text)
        # a full disk that was reported above isn't reported again for refusing writes
        if node.id in faults and not (faults[node.id].lacks_space and node.id in disks):
            # a disk may have been slow before it stalled
            stored_at_ns = DISK_FAULTS.updated_at_ns if faults[node.id].lasted_ns else DISK_FAULTS.created_at_ns
            found = disk_fault_finding(view, node, faults[node.id], stored_at_ns(view, node.id))
            yield replace(found, is_undecided=is_down(node))
        if node.id in lost_votes and not is_down(node):
            yield causes.LOST_VOTE.about(node, LOST_VOTES.created_at_ns(view, node.id))
    yield from _quorum(view, waits)
    yield from _stalled_rotation(view, waits)


def _stalled_rotation(view: SwarmView, waits: Waits) -> Iterator[Finding]:
    """Report the nodes that hold up a rotation of the root CA: they are down, and lack the new certificate."""
    cluster = view.cluster()
    if cluster is None or (rotation := cluster.root_rotation) is None:
        return
    for node in filter(is_down, view.nodes()):
        if rotation.public_key and node.description.certificate_issuer_public_key == rotation.public_key:
            continue
        reference = node_reference(view, node)
        since_ns = max(node.meta.updated_at_ns, cluster.meta.updated_at_ns)
        patience_ns = waits.planned_ns if shutdown_stage(node) else 0
        yield causes.STALLED_ROTATION.about(
            node, since_ns, reference=reference, manager=node.manager_status and reference, patience_ns=patience_ns
        )


def disk_fault_finding(view: SwarmView, node: Node, fault: DiskFault, since_ns: int) -> Finding:
    """A disk that has filled up continues the finding that it is nearly full. Any other fault is news."""
    services = services_of(view, view.tasks_of_node(node.id))
    return causes.FAILING_DISK.about(
        node,
        since_ns - fault.lasted_ns,
        id=node.id if fault.lacks_space else f"{node.id}/writes",
        what="is slow" if fault.is_risk else "takes no writes",
        why=fault.text,
        affected=affecting(services),
        advice=single_step(fault.remedy),
        is_risk=fault.is_risk,
        has_exact_start=bool(fault.lasted_ns),
        services=services,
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
    majority = len(managers) // 2 + 1
    voting_count = len(managers) - len(down)
    if down and voting_count <= majority:
        last = max(missing, key=lambda node: node.meta.updated_at_ns)
        yield causes.LAST_MAJORITY.about(
            "swarm",
            max(LOST_VOTES.created_at_ns(view, node.id) or node.meta.updated_at_ns for node in missing),
            up=voting_count,
            managers=len(managers),
            missing=", ".join(down),
            patience_ns=waits.planned_ns if all(shutdown_stage(node) for node in missing) else 0,
            down_node_id=last.id if all(map(is_down, missing)) else "",
        )
    elif any(node.status.state == NodeState.UNKNOWN for node in managers):
        yield undecided(QUORUM, "")
    elif len(managers) in (1, 2) and len(nodes) > 1:
        workers = sorted(node_reference(view, node) for node in nodes if not node.manager_status and not is_down(node))
        needed = 3 - len(managers)
        since_ns = max(node.meta.created_at_ns for node in nodes)
        yield causes.FEW_MANAGERS.about(
            "swarm", since_ns, managers=len(managers), workers=workers[:needed] if len(workers) >= needed else []
        )


def no_leader(view: SwarmView, since_ns: int) -> Finding:
    """Return the finding of a manager that knows no leader."""
    services = tuple(sorted(service.spec.name for service in view.services()))
    with_leases = sorted(service.spec.name for service in view.services() if FAILOVER.of(service.spec.labels))
    leases = f"; services with a lease stop: {', '.join(with_leases)}" if with_leases else ""
    return causes.NO_LEADER.about("swarm", since_ns, affected=affecting(services), leases=leases, services=services)
