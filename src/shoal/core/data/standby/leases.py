"""The lease of a node's pool, which lets a failover begin without a person.

The node's keeper kills all writers of pooled data when the lease runs out. The leader renews it. If the node can't
reach a leader, each of its standby nodes renews it too, by promising to wait. So a node keeps running while the
managers have no majority, and a failover waits until the leader's lease and all those promises have ended.
"""

from __future__ import annotations

from shoal.core.cluster.restarts import is_excused
from shoal.core.cluster.shutdown import has_said_goodbye
from shoal.core.data.standby.copies import OVERDUE_AGE_NS
from shoal.core.data.standby.failover import standbys_of
from shoal.core.data.standby.pooling import is_standby_on
from shoal.core.settings.swarm import STANDBY_FAILOVER
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.objects import Node
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.standby import POOL_LEASES, STANDBYS, LeaseTerms, PoolLease


def failover_after_ns(view: SwarmView) -> int:
    """Return 0 unless failovers are automatic."""
    cluster = view.cluster()
    return STANDBY_FAILOVER.of(cluster.spec.labels) if cluster is not None and is_standby_on(view) else 0


def wanted_lease(view: SwarmView, node_id: str) -> PoolLease | None:
    """A node whose standbys are all workers gets none: it couldn't ask them, so any election could stop it."""
    standbys = (view.node(each.standby_id) for each in STANDBYS.all(view).values() if each.node_id == node_id)
    promiser_ids = sorted({node.id for node in standbys if node is not None and node.manager_status is not None})
    if not promiser_ids or not failover_after_ns(view):
        return None
    return PoolLease(duration_ns=failover_after_ns(view), promiser_ids=tuple(promiser_ids))


def terms_of(view: SwarmView, lease: PoolLease | None) -> LeaseTerms:
    if lease is None:
        return LeaseTerms()
    statuses = (node.manager_status for node in map(view.node, lease.promiser_ids) if node is not None)
    addresses = tuple(status.address for status in statuses if status is not None)
    return LeaseTerms(duration_ns=lease.duration_ns, promiser_addresses=addresses)


def is_failing_over(view: SwarmView, node_id: str) -> bool:
    """Whether a node's data is being replaced by copies on other nodes, so that its writers must stay stopped."""
    moves = (move for move in MOVES.all(view).values() if move.is_from_pool and not move.has_ended)
    return any(move.source_id == node_id != move.target_id for move in moves)


def awaits_failover(view: SwarmView, node: Node, now_ns: int) -> bool:
    """Whether a node is lost, and its writers will have stopped when its lease is over."""
    lease = POOL_LEASES.get(view, node.id)
    if lease is None or lease.error or not failover_after_ns(view) or not is_down(node):
        return False
    is_planned = has_said_goodbye(node) or is_excused(view, node, now_ns)
    return not is_planned and bool(standbys_of(view, node.id))


def is_recent(node: Node, at_ns: int) -> bool:
    """Whether a copy of this moment was about as old as promised when its node went down."""
    return node.meta.updated_at_ns - at_ns <= OVERDUE_AGE_NS
