"""Decides which volumes and folders belong in a node's pool, and which of them move there next."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.extra_copies import needs_copies
from shoal.core.data.volumes.moves.groups import group_of, may_be_running, tasks_using
from shoal.core.data.volumes.moves.obstacles import conflicting_move, reason_to_wait
from shoal.core.data.volumes.sharing import own_paths
from shoal.core.services.data_sources import has_slots, is_folder, is_part_of, mounted_data, mounted_volumes, outermost
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import FAILOVER, QUORUM, has_shared_folders
from shoal.core.settings.swarm import has_standby_copies
from shoal.core.view import SwarmView
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec
from shoal.model.volumes.moves import Move
from shoal.model.volumes.records import CopyState
from shoal.model.volumes.standby import NODE_POOLS, NodePool


class MoveWithinNode(NamedTuple):
    """The data of one group of services that enters or leaves a pool, each source with its stack."""

    stacks: dict[str, str]
    services: tuple[str, ...]
    is_leaving: bool


def is_standby_on(view: SwarmView) -> bool:
    cluster = view.cluster()
    return cluster is not None and has_standby_copies(cluster.spec.labels)


def is_pooled(spec: ServiceSpec) -> bool:
    """Whether a service has data that only one node has, and without which it wouldn't start on another."""
    has_other_protection = QUORUM.of(spec.labels) or FAILOVER.of(spec.labels)
    return has_slots(spec) and not has_other_protection and not needs_copies(spec)


def pooled_sources(spec: ServiceSpec, service_id: str, slot: int) -> tuple[str, ...]:
    """Return a slot's volumes, and those of Shoal's own folders that it writes to."""
    if not is_pooled(spec):
        return ()
    own = () if has_shared_folders(spec.labels) else own_paths(spec)
    plain = mounted_volumes(spec, service_id, slot)
    volumes = [name for name in mounted_data(spec, service_id, slot) if name in plain]
    written = mounted_data(spec, service_id, slot, written=True)
    return outermost([*volumes, *(path for path in written if is_folder(path) and is_part_of(path, own))])


def pool_of(view: SwarmView, node_id: str) -> NodePool:
    return NODE_POOLS.get(view, node_id) or NodePool()


def pooled_of_stack(view: SwarmView, node_id: str, stack: str) -> list[str]:
    return [source for source, its_stack in pool_of(view, node_id).stacks.items() if its_stack == stack]


def data_on(catalog: Catalog, sources: Sequence[str], node_id: str) -> tuple[str, ...]:
    """Return those of these volumes and folders for which a slot still depends on a node."""

    def is_needed(source: str) -> bool:
        bindings = (each for each in catalog.bindings_in_force(source) if each.node_id == node_id)
        return not all(map(catalog.is_given_up, bindings))

    return tuple(source for source in sources if any(map(is_needed, catalog.parts_of(source))))


def has_data_on(catalog: Catalog, sources: Sequence[str], node_id: str) -> bool:
    """Whether `data_on` would return any."""
    return any(data_on(catalog, (source,), node_id) for source in sources)


def yet_to_enter_pool(view: SwarmView, node_id: str) -> dict[str, str]:
    """Return the data that slots have on a node and that has yet to enter its pool, each source with its stack."""
    catalog, wanted = Catalog(view), {}
    pool = pool_of(view, node_id)
    settled = (*pool.stacks, *pool.unchanged_files)
    outside = (source for source in catalog.sources() if not is_part_of(source, settled))
    for binding in (each for source in outside for each in catalog.firm_bindings_on(source, node_id)):
        service = view.service_named(binding.service_name)
        if service is None or catalog.copy_of(binding).state != CopyState.CURRENT:
            continue
        if binding.source in pooled_sources(service.spec, service.id, binding.slot):
            wanted[binding.source] = stack_label(service.spec)
    return {source: wanted[source] for source in outermost(wanted)}


def moves_within_node(view: SwarmView, node_id: str, *, is_leaving: bool) -> list[MoveWithinNode]:
    """Return what has yet to enter or to leave a node's pool. Each group of services restarts once."""
    due = dict(pool_of(view, node_id).stacks) if is_leaving else yet_to_enter_pool(view, node_id)
    moves = []
    while due:
        first = min(due)
        group = group_of(view, (first,), node_id)
        sources = [source for source in due if source == first or is_part_of(source, group.volumes)]
        names = {
            view.revision_of(task).spec.name for task in tasks_with(view, tuple(sources), node_id) if task.is_wanted
        }
        moves.append(MoveWithinNode({source: due.pop(source) for source in sources}, tuple(sorted(names)), is_leaving))
    return moves


def left_behind(view: SwarmView, node_id: str, sources: Iterable[str]) -> tuple[str, ...]:
    """Return those of a node's volumes and folders whose slots have all gone on elsewhere, as after a failover."""
    catalog = Catalog(view)
    return tuple(sorted(source for source in sources if is_left_behind(catalog, source, node_id)))


def is_left_behind(catalog: Catalog, source: str, node_id: str) -> bool:
    was_used = bool(catalog.firm_bindings_on(source, node_id))
    return was_used and not has_data_on(catalog, (source,), node_id)


def outdated_folders(view: SwarmView, node_id: str) -> list[MoveWithinNode]:
    """They leave the pool, since nobody could rename or remove a mount point, and no move could come back to it."""
    stacks = pool_of(view, node_id).stacks
    folders = left_behind(view, node_id, filter(is_folder, stacks))
    unused = (path for path in folders if not tasks_with(view, (path,), node_id))
    return [MoveWithinNode({path: stacks[path]}, (), is_leaving=True) for path in unused]


def due_moves(view: SwarmView, node_id: str) -> list[MoveWithinNode]:
    if not is_standby_on(view):
        return moves_within_node(view, node_id, is_leaving=True)
    return [*moves_within_node(view, node_id, is_leaving=False), *outdated_folders(view, node_id)]


def tasks_with(view: SwarmView, sources: tuple[str, ...], node_id: str) -> list[Task]:
    """Like `tasks_using`, and also for the anonymous volumes that no spec names."""
    found = {task.id: task for task in tasks_using(view, sources, node_id)}
    for task in filter(may_be_running, view.tasks_of_node(node_id)):
        if not set(sources).isdisjoint(task.anonymous_volumes.values()):
            found[task.id] = task
    return list(found.values())


def reason_to_stay(view: SwarmView, sources: tuple[str, ...], node_id: str) -> str:
    """Return why data shouldn't enter or leave its pool just now."""
    move = conflicting_move(view, sources, (node_id,))
    return f"it is being {move.participle}" if move is not None else reason_to_wait(view, sources, node_id)


def stacks_on_arrival(view: SwarmView, move: Move) -> dict[str, str]:
    """Return the copies of a move that go straight into its target's pool, each with its stack."""
    target_pool = NODE_POOLS.get(view, move.target_id)
    if target_pool is None or target_pool.error or not is_standby_on(view):
        return {}
    stacks = dict(pool_of(view, move.source_id).stacks)
    # the source's record may be seconds old
    for name, slot in move.slots:
        if (service := view.service_named(name)) is not None:
            # a path may be a single file, which only a restore has fetched by then
            sources = (
                each
                for each in pooled_sources(service.spec, service.id, slot)
                if move.is_restore or not is_folder(each)
            )
            stacks |= dict.fromkeys(sources, stack_label(service.spec))
    return {source: stack for source, stack in stacks.items() if source in move.copied}
