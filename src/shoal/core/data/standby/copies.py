"""Decides which standby copies there are, which node holds each, and when one must not be replaced.

Say `shop` has its database and its uploads on A. Its copy goes to B, the next node that could run it. If B is lost, C
gets a new copy, and B's counts until that is complete.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.damage import damage_obstacle
from shoal.core.data.standby.pooling import data_on, has_data_on, is_standby_on, pooled_of_stack
from shoal.core.data.standby.previews import is_preview
from shoal.core.data.volumes.moves.groups import Groups
from shoal.core.data.volumes.moves.obstacles import conflicting_move
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import has_source
from shoal.core.settings.swarm import STANDBY_FAILOVER
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import down_since_ns
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.objects import Node, Service, node_name
from shoal.model.states import Availability, NodeState
from shoal.model.volumes.records import CopyState
from shoal.model.volumes.standby import (
    NODE_POOLS,
    STANDBYS,
    UPDATE_SNAPSHOT_KEPT_NS,
    PoolSnapshot,
    Standby,
    standby_key,
)

ROUND_SECONDS = 5.0
PROMISED_AGE_NS = 15 * SECOND_NS
# An older copy is a finding, and no automatic failover uses it. A burst of writes shouldn't wake anybody.
OVERDUE_AGE_NS = 60 * SECOND_NS
# how long a standby node may be down before another one gets a whole new copy
STANDBY_PATIENCE_NS = 60 * SECOND_NS
# Removing a node gives its data up, but its copy may be all that is left of that.
ORPHAN_KEPT_NS = 7 * 24 * 3600 * SECOND_NS


def possible_keys(view: SwarmView) -> set[str]:
    """Return the keys of the copies that exist, and of those that the pools may need."""
    pools = NODE_POOLS.all(view)
    of_pools = {standby_key(node_id, stack) for node_id, pool in pools.items() for stack in pool.stacks.values()}
    return of_pools.union(map(STANDBYS.key_of, view.records(STANDBYS.topic)))


def standbys_of(view: SwarmView, node_id: str) -> list[Standby]:
    """Return the copies of a node that have data which a slot still needs."""
    catalog = Catalog(view)
    of_node = (standby for _, standby in sorted(STANDBYS.all(view).items()) if standby.node_id == node_id)
    return [each for each in of_node if not each.standby_id or has_data_on(catalog, each.sources, node_id)]


def wanted_standby(view: SwarmView, key: str, now_ns: int) -> Standby | None:
    """Return the record that there should be under a key. A copy stays as long as a slot needs what it has."""
    if not is_standby_on(view):
        return None
    node_id, _, stack = key.partition("/")
    node, stored = view.node(node_id), STANDBYS.get(view, key)
    if is_preview(view, stack):
        return None
    if node is None:
        orphan = stored and replace(stored, orphaned_at_ns=stored.orphaned_at_ns or now_ns)
        return orphan if orphan is not None and now_ns - orphan.orphaned_at_ns < ORPHAN_KEPT_NS else None
    standby = stored or Standby(node_id=node_id, hostname=node_name(node, node_id), stack=stack)
    is_needed = has_data_on(Catalog(view), (*standby.sources, *pooled_of_stack(view, node_id, stack)), node_id)
    return standby if is_needed else None


def sources_to_copy(view: SwarmView, standby: Standby) -> tuple[str, ...]:
    """Return what the next copy must have: the data in the pool, and what the last copy has that a service misses."""
    catalog, pooled = Catalog(view), pooled_of_stack(view, standby.node_id, standby.stack)
    return data_on(catalog, sorted({*pooled, *vanished_sources(view, standby)}), standby.node_id)


def vanished_sources(view: SwarmView, standby: Standby) -> tuple[str, ...]:
    """Return what a copy has and a service mounts, but their node no longer has."""
    catalog = Catalog(view)
    missed = [source for source in standby.sources if _is_missed(view, catalog, source, standby.node_id)]
    return data_on(catalog, missed, standby.node_id)


def _is_missed(view: SwarmView, catalog: Catalog, source: str, node_id: str) -> bool:
    if catalog.copy_on(source, node_id).state != CopyState.LOST:
        return False
    bindings = catalog.bindings_in_force(source)
    return any(has_source(view.service_named(each.service_name), each.slot, source) for each in bindings)


def reason_to_keep_copy(view: SwarmView, standby: Standby, sources: tuple[str, ...]) -> str:
    """Return why a node's data must not replace its standby copy now."""
    move = conflicting_move(view, sources, ())
    if move is not None and (move.is_from_pool or move.holds_tasks):
        return f"volume {move.volumes[0]} is being {move.participle}"
    return damage_obstacle(view, sources, standby.node_id)


def services_of_copy(view: SwarmView, groups: Groups, standby: Standby) -> list[Service]:
    sources = standby.sources or sources_to_copy(view, standby)
    by_id = {user.service.id: user.service for user in groups.of(sources, standby.node_id).users}
    return list(by_id.values())


def standby_services(view: SwarmView, node_id: str) -> Iterator[Service]:
    """Yield the services that a failover would bring to a node. It pulls their images beforehand."""
    held = [standby for standby in STANDBYS.all(view).values() if standby.standby_id == node_id]
    if held:
        groups = Groups(view)
        yield from (service for standby in held for service in services_of_copy(view, groups, standby))


def choose_standby(view: SwarmView, standby: Standby, now_ns: int, services: Sequence[Service]) -> Node | None:
    """Return the node that gets the next round of a copy. `services`: those of the copy.

    The order of the nodes' numbers gives all stacks of a node the same standby, which those need that share a volume.
    """
    pools, origin = NODE_POOLS.all(view), view.node(standby.node_id)
    cluster = view.cluster()
    # a node that is cut off from the leader can only ask managers for their promise
    needs_manager = cluster is not None and bool(STANDBY_FAILOVER.of(cluster.spec.labels))

    def is_usable(node: Node) -> bool:
        if node.id == standby.node_id or node.id not in pools or pools[node.id].error:
            return False
        if node.spec.availability == Availability.DRAIN and node.id != standby.standby_id:
            return False
        is_given_up = is_down(node) and now_ns - down_since_ns(view, node) > STANDBY_PATIENCE_NS
        return node.status.state == NodeState.READY or (node.id == standby.standby_id and not is_given_up)

    def rank(node: Node) -> tuple[int, ...]:
        return (
            node.id == standby.refused_by or pools[node.id].is_short_of_space,
            not all(may_run_on(service.spec, node) for service in services),
            node.spec.availability == Availability.DRAIN,
            # it could run no failed-over task
            node.spec.availability == Availability.PAUSE,
            needs_manager and node.manager_status is None,
            node.id != standby.standby_id,
            origin is not None and node.number < origin.number,
            node.number,
        )

    return min(filter(is_usable, view.nodes()), key=rank, default=None)


def needless_snapshots(
    snapshots: Sequence[PoolSnapshot], own_id: str, standby_keys: Sequence[str], now_ns: int
) -> list[PoolSnapshot]:
    """Return what a node removes of its snapshots. `standby_keys`: the copies that stay."""

    def is_needed(snapshot: PoolSnapshot) -> bool:
        if snapshot.deployment:
            return now_ns - snapshot.at_ns < UPDATE_SNAPSHOT_KEPT_NS
        return standby_key(snapshot.origin_id or own_id, snapshot.stack) in standby_keys

    return [snapshot for snapshot in snapshots if not is_needed(snapshot)]
