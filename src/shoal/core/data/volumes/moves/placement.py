"""Where tasks may run while their volumes move, and which tasks stay on a drained node until then.

While a volume moves from A to B, both nodes have it, but only one copy is complete. A task that needs a node during the
first copy goes to A. During the last pass it gets none. Afterwards it goes to B, or to A if the move has failed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.data.members.homes import nodes_of_other_members
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.first_decision import Home
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import data_of_task, has_volume
from shoal.core.data.volumes.moves.obstacles import slot_obstacle
from shoal.core.data.volumes.moves.outdated import is_outdated_on
from shoal.core.data.volumes.named_storage import mounted_spec
from shoal.core.data.volumes.sharing import is_spread, own_paths
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import (
    is_folder,
    is_part_of,
    keeps_data,
    mounted_data,
    mounted_volumes,
    overlap,
    sources_of,
    uses_directly,
)
from shoal.core.services.defaults import is_replicated
from shoal.core.settings.service import HOME, ON_DRAIN, ONE_OFF
from shoal.core.tasks.waits import (
    new_wait,
)
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Node, Service, Task, node_name
from shoal.model.states import Availability
from shoal.model.status.waits import Wait, WaitKind
from shoal.model.volumes.moves import MOVES, Move


def move_of(moves: Iterable[Move], task: Task, service: Service, home: Home | None) -> Move | None:
    """Return the newest move that concerns a task without a node. Other nodes may have volumes of the same names."""
    found = []
    for move in moves:
        is_mounted = overlap(mounted_data(service.spec, service.id, task.slot), move.volumes)
        has_its_volume = is_mounted or (home is not None and home.source in move.volumes)
        has_its_slot = (service.spec.name, task.slot) in move.slots
        may_have_its_node = home is None or move.source_id in home.node_ids or move.target_id in home.node_ids
        if has_its_volume and (has_its_slot or may_have_its_node):
            found.append(move)
    return max(found, key=lambda move: (not move.has_ended, move.started_at_ns), default=None)


def reason_to_hold(view: SwarmView, move: Move, service: Service) -> Wait | str | None:
    """Return why a move doesn't let a task start; None if it does."""
    has_left = move.home_id != move.source_id and move.ended_at_ns >= service.meta.created_at_ns
    if has_left and ONE_OFF.is_set(service.spec.labels):
        return f"volume {move.volumes[0]} has left the node that it was sent to: run the command again"
    is_restoring_lost_data = not move.has_ended and not move.source_id
    if not move.holds_tasks and not is_restoring_lost_data:
        return None
    kind = WaitKind.RESTORE if move.is_restore else WaitKind.MOVE
    return new_wait(kind, move.volumes[0], node=node_name(view.node(move.target_id), move.target_id))


def restore_under_way(view: SwarmView, moves: Iterable[Move], task: Task) -> Wait | None:
    """Return the wait of a global service's task while its node's data is being replaced."""
    for move in moves:
        is_replaced = move.is_restore and move.holds_tasks and move.target_id == task.node_id
        if is_replaced and uses_directly(
            data_of_task(view, task), data_of_task(view, task, written=True), move.volumes
        ):
            return new_wait(WaitKind.RESTORE, move.volumes[0], node=node_name(view.node(task.node_id), task.node_id))
    return None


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
    if is_decided and move.home_id:
        return Home(source=move.volumes[0], node_ids=(move.home_id,), is_own=True)
    return home


def arriving_services(view: SwarmView, node_id: str) -> Iterator[Service]:
    """Yield the services whose volumes are on their way to a node. It pulls their images before they are stopped."""
    moves = (move for move in MOVES.all(view).values() if move.target_id == node_id and not move.has_ended)
    yield from filter(None, (view.service_named(name) for move in moves for name, _ in move.slots))


def drain_targets(view: SwarmView, service: Service, slot: int, node: Node) -> Iterator[Node]:
    """Yield the nodes to which a drain could move a slot, once they are up and have room."""
    volumes = [source.name for source in sources_of(service.spec, service.id, slot) if source.is_volume]
    taken = nodes_of_other_members(view, service, slot)
    # what a failed move has left there goes once the node is up
    untidy_ids = {move.target_id for move in _untidy_moves(view, service, slot, node) if move.error}
    for other in view.nodes():
        if other.id in taken:
            continue
        is_open = other.spec.availability == Availability.ACTIVE and other.has_described_itself and other.id != node.id
        taken_names = (name for name in volumes if has_volume(view, other, name))
        is_free = other.id in untidy_ids or all(is_outdated_on(view, name, other.id) for name in taken_names)
        if is_open and is_free and may_run_on(service.spec, other):
            yield other


def leaves_by_move(view: SwarmView, service: Service, slot: int, node: Node) -> bool:
    """Whether a slot keeps running on a drained node until its volumes have moved.

    One that could never be moved stops and waits. The states of other nodes don't count, so that no failure of a
    move stops it.
    """
    spec = service.spec
    if node.spec.availability != Availability.DRAIN or not is_replicated(spec):
        return False
    sources = sources_of(spec, service.id, slot)
    if sources and not keeps_data(mounted_spec(view, spec)):
        return False
    if not sources:
        return _reads_what_moves(view, service, slot, node) or _accompanies_what_moves(view, service, node)
    homes = Homes(view)
    if not _moves_unasked(view, service, slot) or not homes.waits(service, slot):
        return False
    if not mounted_data(spec, service.id, slot, written=True):
        # it takes a volume along even if the writer has no task, as after a job that has collected static files
        users = [writer for name in mounted_volumes(spec, service.id, slot) for writer in homes.writers_of(name)]
        if not users or not all(_moves_unasked(view, writer, 1) for writer in users):
            return _reads_what_moves(view, service, slot, node)
    is_leaving = any(not move.error for move in _untidy_moves(view, service, slot, node))
    return is_leaving or any(drain_targets(view, service, slot, node))


def _untidy_moves(view: SwarmView, service: Service, slot: int, source: Node) -> list[Move]:
    moves = (move for move in MOVES.all(view).values() if move.source_id == source.id and not move.is_tidy)
    return [move for move in moves if (service.spec.name, slot) in move.slots]


def _moves_unasked(view: SwarmView, service: Service, slot: int) -> bool:
    """A folder that was there before its service may have other users on the host, so only a person moves it."""
    folders = filter(is_folder, mounted_data(service.spec, service.id, slot, written=True))
    return may_move(view, service, slot) and all(is_part_of(path, own_paths(service.spec)) for path in folders)


def carried_data(service: Service, slot: int) -> list[str]:
    """Return what a slot needs to take along: its volumes, and the folders that it writes to."""
    written = mounted_data(service.spec, service.id, slot, written=True)
    return list(dict.fromkeys((*written, *sorted(mounted_volumes(service.spec, service.id, slot)))))


def may_move(view: SwarmView, service: Service, slot: int) -> bool:
    """Whether a slot's data can be copied, and nobody has asked for it to stay.

    People name a home by its host name. One that a deployment has chosen is an id, and only keeps services together.
    """
    labels = service.spec.labels
    is_pinned = HOME.is_set(labels) and any(
        node.description.hostname == HOME.of(labels) != node.id for node in view.nodes()
    )
    return not is_pinned and ON_DRAIN.of(labels) != "wait" and not slot_obstacle(service, slot)


def _reads_what_moves(view: SwarmView, service: Service, slot: int, node: Node) -> bool:
    """Whether a slot reads data whose writer leaves by a move. It couldn't run elsewhere before that ends."""
    read = mounted_data(service.spec, service.id, slot)
    if not read or is_spread(service.spec):
        return False
    for task in view.tasks_of_node(node.id):
        writer = view.service(task.service_id)
        if not task.is_wanted or writer is None or not keeps_data(writer.spec):
            continue
        written = mounted_data(writer.spec, writer.id, task.slot, written=True)
        if overlap(read, written) and leaves_by_move(view, writer, task.slot, node):
            return True
    return False


def _accompanies_what_moves(view: SwarmView, service: Service, node: Node) -> bool:
    """Whether a service without data must stay beside one whose data has yet to move, as a site beside its proxy."""
    here = {task.service_id for task in view.tasks_of_node(node.id) if task.is_wanted}
    others = (companion for companion in Companions(view, Homes(view)).group_of(service) if companion.id in here)
    return any(
        sources_of(companion.spec, companion.id, 1) and leaves_by_move(view, companion, 1, node) for companion in others
    )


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
