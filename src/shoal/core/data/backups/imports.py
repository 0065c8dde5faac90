"""Turns a request for an import into a `Move` that takes its data from a client, or refuses it.

The files must arrive where the services will look for them. `shoal volume import shop_data` therefore goes to the node
on which `shop_db` has that volume. An import of `data` is refused as a likely mistake, unless it names a node.
"""

from __future__ import annotations

from shoal.core.containers.volume import LOCAL_DRIVER
from shoal.core.data.backups.restores import check_replaceable, refuse_other_users
from shoal.core.data.members.restored import has_other_data
from shoal.core.data.volumes.changes import requested_volumes
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import Group, group_of, holders
from shoal.core.data.volumes.moves.obstacles import node_obstacle, placement_obstacle
from shoal.core.data.volumes.moves.requests import host_names, refuse_conflicting_move
from shoal.core.members.quorum import has_members
from shoal.core.placement.filters import takes_tasks
from shoal.core.services.constraint import may_run_on
from shoal.core.services.data_sources import is_folder, mounted_data, overlap, planned_slots
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.errors import Conflict, InvalidArgument
from shoal.model.deployments import STACK_FOLDERS
from shoal.model.objects import Node, Service
from shoal.model.volumes.moves import MOVES, UPLOAD, Move, Phase


def new_import(view: SwarmView, move_id: str, volumes: tuple[str, ...], chosen: Node | None, now_ns: int) -> Move:
    """Return the move that replaces all these volumes and folders at once. Raises Conflict, InvalidArgument."""
    if not volumes or any(overlap([name], volumes[:index]) for index, name in enumerate(volumes)):
        raise InvalidArgument("name each volume or folder once, and no folder that is inside another")
    for name in volumes:
        check_replaceable(name)
        _check_is_on_disk(view, name)
        if chosen is None:
            _check_is_meant(view, name)
    source = present_node(view, volumes, chosen)
    target = chosen or source or _first_node(view, volumes)
    source_id = source.id if source else ""
    group = group_of(view, volumes, source_id)
    refuse_conflicting_move(view, group.volumes, (target.id,))
    move = Move(
        id=move_id,
        volumes=volumes,
        source_id=source_id,
        target_id=target.id,
        started_at_ns=now_ns,
        slots=group.slots,
        snapshots=dict.fromkeys(volumes, UPLOAD),
    )
    refuse_other_users(view, move, volumes, target)
    obstacle = node_obstacle(target) or _group_obstacle(view, move, group, target)
    if obstacle:
        raise Conflict(f"cannot import {volumes[0]}: {obstacle}")
    return move


def services_with(view: SwarmView, name: str) -> list[Service]:
    """Return the services that mount a volume or a folder."""
    return [
        service
        for service in view.services()
        if any(name in mounted_data(service.spec, service.id, slot) for slot in planned_slots(service))
    ]


def present_node(view: SwarmView, volumes: tuple[str, ...], chosen: Node | None) -> Node | None:
    """Return the node that has this data, or on which services expect it. Raises InvalidArgument."""
    places = [_places(view, name) for name in volumes]
    by_id = {node.id: node for of_volume in places for node in of_volume}
    nodes = list(by_id.values())
    # a volume that is nowhere yet suits any choice
    if chosen in nodes and all(chosen in of_volume for of_volume in places if of_volume):
        return chosen
    if len(nodes) > 1:
        remedy = "import them one by one" if len(volumes) > 1 else "choose one of them with --node"
        raise InvalidArgument(f"the data of {', '.join(volumes)} is on nodes {host_names(nodes)}: {remedy}")
    return nodes[0] if nodes else None


def _places(view: SwarmView, name: str) -> list[Node]:
    """Return the nodes on which an import would replace a volume, going by the best evidence that there is."""
    # a copy that somebody has filled on another node isn't the one that the services use
    expecting = [node for node in view.nodes() if group_of(view, (name,), node.id).users]
    having = holders(view, name)
    if expecting:
        return [node for node in having if node in expecting] or expecting
    if having:
        return having
    # nodes don't list folders, and one that no service has used has no record
    imported_on = {move.target_id for move in _imports(view) if is_folder(name) and name in move.volumes}
    return [node for node in view.nodes() if node.id in imported_on]


def _imports(view: SwarmView) -> list[Move]:
    return [move for move in MOVES.all(view).values() if move.is_import and move.phase == Phase.DONE]


def _first_node(view: SwarmView, volumes: tuple[str, ...]) -> Node:
    """Choose a node for new data. What is imported before its deployment stays together."""
    specs = [service.spec for name in volumes for service in services_with(view, name)]
    if specs:
        stacks = {stack_label(spec) for spec in specs}
    else:
        # the volumes of a stack are named STACK_VOLUME
        stacks = {name.partition("_")[0] for name in volumes}
    companions = Companions(view, Homes(view))
    of_stack = {node_id for stack in stacks for node_id in companions.data_nodes(stack)}
    of_imports = {move.target_id for move in _imports(view) if not move.slots}

    def rank(node: Node) -> tuple[bool | str, ...]:
        is_suitable = takes_tasks(node) and all(may_run_on(spec, node) for spec in specs)
        return not is_suitable, node.id not in of_stack, node.id not in of_imports, node.description.hostname

    return min(view.nodes(), key=rank)


def _check_is_on_disk(view: SwarmView, name: str) -> None:
    for service in view.services():
        spec = service.spec
        volume = requested_volumes(spec).get(name)
        if volume is not None and (volume.options or volume.driver != LOCAL_DRIVER):
            raise Conflict(f"service {spec.name} mounts volume {name} from other storage: copy the files there")


def _check_is_meant(view: SwarmView, name: str) -> None:
    """Refuse data that no service would find, if one has it under a similar name."""
    if services_with(view, name):
        return
    similar = set()
    for service in view.services():
        for mounted in mounted_data(service.spec, service.id, 1):
            lacks_stack_prefix = mounted.endswith(f"_{name}")
            if lacks_stack_prefix or overlap([mounted], [name]):
                similar.add(mounted)
    # the user may have named a folder by its path in another checkout
    for folders in STACK_FOLDERS.all(view).values():
        similar |= {path for in_file, path in folders.paths.items() if name.endswith(f"/{in_file}")}
    if similar and name not in similar:
        raise InvalidArgument(
            f"no service mounts {name}: did you mean {' or '.join(sorted(similar))}? "
            "To import it all the same, choose a node with --node"
        )


def _group_obstacle(view: SwarmView, move: Move, group: Group, target: Node) -> str:
    """Return why the slots that use the volumes couldn't go on with the imported data, or nothing."""
    for user in group.users:
        if has_members(user.service) and has_other_data(view, user.service, user.slot):
            return "it would set one member apart from the others: load a dump through the primary instead"
    if move.source_id == target.id:
        return ""
    left = sorted(set(group.volumes) - set(move.volumes))
    if move.source_id and left:
        return f"{left[0]} belongs with it, and is on another node: import that too, or leave out --node"
    return placement_obstacle(view, group, move.source_id, target, move.started_at_ns, is_restore=True)
