"""The lease of a node's pool, which lets a failover begin without a person.

When the lease runs out, the node's keeper kills the writers that it binds, and the kernel drops their packets. The
leader renews it. If the node can't reach a leader, each of its standby nodes renews it too, by promising to wait. So a
node keeps running while the managers have no majority, and a failover waits until the leader's lease and all those
promises have ended.

A lease binds only the data that could fail over: stopping a database that nothing can replace helps nobody.
"""

from __future__ import annotations

from shoal.core.cluster.restarts import GRANT_NS, is_excused, restarting_ids
from shoal.core.cluster.shutdown import has_said_goodbye
from shoal.core.cluster.sick_nodes import costs_majority
from shoal.core.data.copies.dead_pools import has_lost_data
from shoal.core.data.standby.copies import OVERDUE_AGE_NS, standbys_of
from shoal.core.data.standby.pooling import is_standby_on
from shoal.core.data.volumes.leases import certain_end_ns
from shoal.core.services.data_sources import is_part_of
from shoal.core.settings.swarm import STANDBY_FAILOVER
from shoal.core.tasks.reachability import is_down
from shoal.core.versions import is_upgraded
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.objects import Node, node_name
from shoal.model.states import NodeState
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.standby import POOL_LEASES, STANDBYS, LeaseTerms, PoolLease, Standby

# The time of a renewal is stored this often. So a node may have got its last one this much later than is stored.
STORED_RENEWAL_NS = 10 * SECOND_NS


def failover_after_ns(view: SwarmView) -> int:
    """Return 0 unless failovers are automatic."""
    cluster = view.cluster()
    return STANDBY_FAILOVER.of(cluster.spec.labels) if cluster is not None and is_standby_on(view) else 0


def wanted_lease(view: SwarmView, node_id: str, now_ns: int) -> PoolLease | None:
    """Return the lease that a node should have. It only reads stored conclusions, since each renewal asks."""
    if not (duration_ns := failover_after_ns(view)):
        return None
    of_node = (each for each in STANDBYS.all(view).values() if each.node_id == node_id and each.movable)
    bound = [each for each in of_node if not reason_not_to_bind(view, each, now_ns)]
    if not bound:
        return None
    # An upgrade may take long, and a daemon of the earlier release wouldn't renew the fence.
    is_upgrading = bool(restarting_ids(view, now_ns))
    return PoolLease(
        duration_ns=max(duration_ns, GRANT_NS) if is_upgrading else duration_ns,
        promiser_ids=tuple(sorted({each.standby_id for each in bound})),
        sources=tuple(sorted(source for each in bound for source in each.movable)),
        has_fence=not is_upgrading and is_upgraded(view, since="0.10"),
    )


def reason_not_to_bind(view: SwarmView, standby: Standby, now_ns: int) -> str:
    """Return why no automatic failover to a copy could come now, even for services that could run there."""
    holder = view.node(standby.standby_id)
    if holder is None:
        return "it has no standby copy"
    if holder.manager_status is None:
        # its node couldn't ask for a promise, so any election could stop it
        return "its standby node is no manager"
    if is_down(holder):
        return f"its standby node {node_name(holder, holder.id)} is down"
    if costs_majority(view, standby.node_id):
        return "the managers would lose their majority"
    if standby.behind_since_ns and not is_recent(standby.behind_since_ns, now_ns):
        return "its standby copy is more than a minute old"
    return ""


def lease_during_change(stored: PoolLease, wanted: PoolLease | None) -> PoolLease | None:
    """Return what holds whether or not a node has taken its new terms."""
    if wanted is None:
        return None
    return replace(
        stored,
        duration_ns=max(stored.duration_ns, wanted.duration_ns),
        promiser_ids=tuple(sorted({*stored.promiser_ids, *wanted.promiser_ids})),
        sources=tuple(source for source in wanted.sources or () if binds(stored, source)),
    )


def binds(lease: PoolLease | None, source: str) -> bool:
    """Whether a node has confirmed that the writers of a volume or folder end with its lease."""
    if lease is None or lease.error:
        return False
    return lease.sources is None or is_part_of(source, lease.sources)


def terms_of(view: SwarmView, lease: PoolLease | None) -> LeaseTerms:
    if lease is None:
        return LeaseTerms()
    statuses = (node.manager_status for node in map(view.node, lease.promiser_ids) if node is not None)
    return LeaseTerms(
        duration_ns=lease.duration_ns,
        promiser_addresses=tuple(status.address for status in statuses if status is not None),
        # a leader of 0.9 would take the lease for one of the whole pool
        sources=lease.sources if is_upgraded(view, since="0.10") else None,
        has_fence=lease.has_fence,
    )


def unprepared_for_restart(view: SwarmView) -> str:
    """Return what the restart of a daemon has to wait for after its grant."""
    for node_id, lease in POOL_LEASES.all(view).items():
        node = view.node(node_id)
        is_renewed = node is not None and node.status.state == NodeState.READY and not has_lost_data(view, node_id)
        if is_renewed and not (lease.error or lease.refusal) and (lease.has_fence or lease.duration_ns < GRANT_NS):
            return f"node {node_name(node, node_id)} has yet to take a longer lease"
    return ""


def is_failing_over(view: SwarmView, node_id: str) -> bool:
    """Whether a node's data is being replaced by copies on other nodes, so that its writers must stay stopped."""
    moves = (move for move in MOVES.all(view).values() if move.is_from_pool and not move.has_ended)
    return any(move.source_id == node_id != move.target_id for move in moves)


def awaits_failover(view: SwarmView, node: Node, now_ns: int) -> bool:
    """Whether a node's data is lost, and its bound writers will have stopped when its lease is over."""
    if not has_lost_data(view, node.id) or not failover_after_ns(view):
        return False
    return not reason_to_await_person(view, node, now_ns) and bool(standbys_of(view, node.id))


def reason_to_await_person(view: SwarmView, node: Node, now_ns: int) -> str:
    """Return why none of a lost node's data fails over by itself."""
    lease = POOL_LEASES.get(view, node.id)
    if has_said_goodbye(node):
        return "its host has shut down in order, and is expected back"
    if is_excused(view, node, now_ns):
        return "its daemon is being upgraded, and has two minutes to return"
    if lease is None:
        return "it had no lease, so its services may still be running there"
    return lease.error and f"it had no lease: {lease.error}"


def is_recent(copied_at_ns: int, renewed_at_ns: int) -> bool:
    """Whether a copy was about as old as promised when its node got its last renewal."""
    return renewed_at_ns - copied_at_ns <= OVERDUE_AGE_NS


def last_write_ns(lease: PoolLease, renewed_at_ns: int) -> int:
    """Return a time after which no bound writer has run. `renewed_at_ns` may be as old as a stored one."""
    return renewed_at_ns + STORED_RENEWAL_NS + certain_end_ns(lease.duration_ns)
