"""Where tasks may run while their volumes move, and which tasks stay on a drained node until then."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.cluster.feature_levels import has_level, manager_below_level
from shoal.core.members.quorum import nodes_of_other_members
from shoal.core.services.data_sources import mounted_data, overlap, read_volumes, sources_of
from shoal.core.services.defaults import is_replicated
from shoal.core.services.stateful import is_stateful
from shoal.core.settings.service import HOME, ON_DRAIN
from shoal.core.tasks.waits import (
    new_wait,
)
from shoal.core.view import SwarmView
from shoal.core.volumes.homes import Home, may_run_on
from shoal.core.volumes.moves.groups import has_volume
from shoal.core.volumes.sharing import is_spread
from shoal.model.base import replace
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.states import Availability
from shoal.model.volumes.moves import MOVES, Move
from shoal.model.waits import Wait, WaitKind


def move_of(moves: Iterable[Move], task: Task, service: Service, home: Home | None) -> Move | None:
    """Return the newest move that concerns a task without a node. Other nodes may have volumes of the same names."""
    found = [
        move
        for move in moves
        if overlap(mounted_data(service.spec, service.id, task.slot), move.volumes)
        or (home is not None and home.source in move.volumes)
        if (service.spec.name, task.slot) in move.slots
        or home is None
        or {move.source_id, move.target_id}.intersection(home.node_ids)
    ]
    return max(found, key=lambda move: (not move.has_ended, move.started_at_ns), default=None)


def reason_to_hold(view: SwarmView, move: Move) -> Wait | None:
    """Return why a move lets no task start; None if it does."""
    if not move.holds_tasks and (move.has_ended or move.source_id):
        return None
    kind = WaitKind.RESTORE if move.is_restore else WaitKind.MOVE
    return new_wait(kind, move.volumes[0], node=node_name(view.node(move.target_id), move.target_id))


def home_after(move: Move, task: Task, service: Service, home: Home | None) -> Home | None:
    """Return a task's home in the light of a move: for a while, two nodes list its volumes."""
    is_member = (service.spec.name, task.slot) in move.slots
    if not move.has_ended:
        is_decided = is_member or home is not None
    elif home is not None and move.spare_id in home.node_ids and not move.is_tidy:
        is_decided = True
    else:
        # a slot that only reads the volumes has no home of its own
        is_decided = is_member and bool(task.replaces) and (home is None or not home.is_own)
    return Home(source=move.volumes[0], node_ids=(move.home_id,), is_own=True) if is_decided and move.home_id else home


def arriving_services(view: SwarmView, node_id: str) -> Iterator[Service]:
    """Yield the services whose volumes are on their way to a node. It pulls their images before they are stopped."""
    moves = (move for move in MOVES.all(view).values() if move.target_id == node_id and not move.has_ended)
    yield from filter(None, (view.service_named(name) for move in moves for name, _ in move.slots))


def drain_targets(view: SwarmView, service: Service, slot: int, node: Node) -> Iterator[Node]:
    """Yield the nodes to which a drain could move a slot, once they are up and have room."""
    volumes = [each.name for each in sources_of(service.spec, service.id, slot)]
    taken = nodes_of_other_members(view, service, slot)
    for other in (each for each in view.nodes() if each.id not in taken):
        is_open = other.spec.availability == Availability.ACTIVE and has_level(other) and other.id != node.id
        if is_open and may_run_on(service.spec, other) and not any(has_volume(view, other, name) for name in volumes):
            yield other


def leaves_by_move(view: SwarmView, service: Service, slot: int, node: Node) -> bool:
    """Whether a slot keeps running on a drained node until its volumes have moved.

    One that could never be moved stops and waits. The states of other nodes don't count, so that no failure of a
    move stops it.
    """
    spec = service.spec
    if node.spec.availability != Availability.DRAIN or not is_replicated(spec) or not has_level(node):
        return False
    sources = sources_of(spec, service.id, slot)
    if not sources:
        return _reads_what_moves(view, service, slot, node)
    is_movable = all(each.is_plain and each.is_volume for each in sources) and not HOME.is_set(spec.labels)
    if not is_movable or ON_DRAIN.of(spec.labels) == "wait" or not is_stateful(spec, sources, view.cluster()):
        return False
    if manager_below_level(view.cluster(), view.nodes()) is not None:
        return False
    moves = (move for move in MOVES.all(view).values() if move.source_id == node.id and not move.is_tidy)
    return any((spec.name, slot) in move.slots for move in moves) or any(drain_targets(view, service, slot, node))


def _reads_what_moves(view: SwarmView, service: Service, slot: int, node: Node) -> bool:
    """Whether a slot reads a volume whose writer leaves by a move. It couldn't run elsewhere before that ends."""
    read = set(read_volumes(service.spec, service.id, slot))
    tasks = (
        (view.service(task.service_id), task.slot) for task in view.tasks_of_node(node.id) if read and task.is_wanted
    )
    return any(
        other is not None
        and any(each.name in read for each in sources_of(other.spec, other.id, its_slot))
        and leaves_by_move(view, other, its_slot, node)
        for other, its_slot in tasks
    ) and not is_spread(service.spec)


def lingering_nodes(view: SwarmView, service: Service, drained: Iterable[Node]) -> dict[str, Node]:
    """Return the drained nodes on which tasks of a service stay for now, as if they were only paused."""
    return {
        node.id: with_availability(node, Availability.PAUSE)
        for node in drained
        for task in view.tasks_of_node(node.id)
        if task.service_id == service.id and task.is_wanted and leaves_by_move(view, service, task.slot, node)
    }


def with_availability(node: Node, availability: Availability) -> Node:
    return replace(node, spec=replace(node.spec, availability=availability))
