"""The volumes of all nodes and the other data of all services, with what the store knows about each.

These are the rows of `shoal volume ls --swarm`. The nodes say what they have and how large it is, and the store says
who uses it and when it was saved. A node that is down is listed by its last report. A volume that a service needs and
no node has gets a row too.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from shoal.core.data.backups.gaps import NO_BACKUP, DataItem, with_backups
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.inventory import REMOTE, VOLUME, Inventory
from shoal.core.data.volumes.last_backup import last_saved
from shoal.core.data.volumes.moves.groups import data_of_task, may_be_running, users_on
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, node_name
from shoal.model.volumes.calls import FoundFolder, FoundVolume, ReplacedCopy
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.records import CopyState


class ListedVolume(Struct):
    """`size_bytes` is None if the node didn't say, `backed_up_at_ns` 0 without a backup. See `DataItem`."""

    name: str
    node_id: str
    node_name: str
    size_bytes: int | None
    services: tuple[str, ...] = ()
    backed_up_at_ns: int = 0
    is_outdated: bool = False
    kept_until_ns: int = 0
    note: str = ""
    kind: str = VOLUME
    target: str = ""
    proven_at_ns: int = 0
    gap: str = ""
    replaced_at_ns: int = 0
    # of the inventory; empty for a volume that no service writes to
    place: str = ""
    on_loss: str = ""
    belongs_with: tuple[str, ...] = ()


def list_volumes(view: SwarmView, surveys: Mapping[str, Sequence[FoundVolume]]) -> list[ListedVolume]:
    """Return all volumes by name and node. `surveys`: the answers of the nodes that have given one."""
    homes = Homes(view)
    found = [volume for node in view.nodes() for volume in _of_node(view, homes, node, surveys.get(node.id))]
    return sorted(found, key=lambda volume: (volume.name, volume.is_outdated, volume.node_name, volume.kept_until_ns))


def list_data(
    view: SwarmView, surveys: Mapping[str, Sequence[FoundVolume]], folders: Mapping[str, Sequence[FoundFolder]]
) -> list[ListedVolume]:
    """Return the volumes together with all else that services write to, and how each is protected."""
    volumes = list_volumes(view, surveys)
    rows, old_copies = {}, []
    for volume in volumes:
        if volume.kept_until_ns:
            # it has been set aside, and may have the name and the node of a current volume
            old_copies.append(volume)
        else:
            lacks_backup = not volume.is_outdated and not volume.backed_up_at_ns
            rows[volume.name, volume.node_id] = replace(volume, gap=NO_BACKUP if lacks_backup else "")
    inventory = Inventory(view)
    for item in with_backups(view):
        if item.node_id or item.kind != VOLUME or not any(volume.name == item.name for volume in volumes):
            row = rows.get((item.name, item.node_id)) or _unlisted(view, item, folders.get(item.node_id))
            rows[item.name, item.node_id] = replace(
                row,
                services=tuple(sorted({*row.services, item.service.spec.name})),
                kind=item.kind,
                target=item.mount.target,
                place=inventory.place_of(item),
                on_loss=inventory.on_loss(item),
                belongs_with=inventory.belonging_to(item),
                backed_up_at_ns=item.saved_at_ns,
                proven_at_ns=item.proven_at_ns,
                gap=item.gap,
            )
    found = (*rows.values(), *old_copies)
    return sorted(found, key=lambda volume: (volume.kind != VOLUME, volume.name, volume.is_outdated, volume.node_name))


def with_replaced_copies(
    view: SwarmView, listed: Sequence[ListedVolume], replaced: Mapping[str, Sequence[ReplacedCopy]]
) -> list[ListedVolume]:
    """Add what the nodes keep of replaced volumes, after the other rows."""
    copies = [
        ListedVolume(
            name=copy.name,
            node_id=node_id,
            node_name=node_name(view.node(node_id), node_id),
            size_bytes=copy.size_bytes,
            is_outdated=True,
            replaced_at_ns=copy.replaced_at_ns,
        )
        for node_id, of_node in replaced.items()
        for copy in of_node
    ]
    return [*listed, *sorted(copies, key=lambda volume: (volume.name, volume.replaced_at_ns))]


def _unlisted(view: SwarmView, item: DataItem, folders: Sequence[FoundFolder] | None) -> ListedVolume:
    """Return the row for data that no node lists as a volume. `folders` is None if its node hasn't answered."""
    node = view.node(item.node_id)
    folder = next((found for found in folders or () if found.path == item.name), None)
    if node is not None:
        note = _note(view, Catalog(view), node, item.name, folders is not None)
        if not note and folder is None:
            note = "missing"
    elif item.kind == REMOTE:
        note = ""
    elif item.node_id or item.saved_at_ns:
        note = "missing"
    else:
        note = "on no node yet"
    return ListedVolume(
        name=item.name,
        node_id=item.node_id,
        node_name=node_name(node, ""),
        size_bytes=folder.size_bytes if folder else None,
        note=note,
    )


def _of_node(view: SwarmView, homes: Homes, node: Node, survey: Sequence[FoundVolume] | None) -> Iterator[ListedVolume]:
    """Yield the volumes of a node. `survey` is None if it hasn't answered."""
    sizes: dict[str, int | None] = {}
    if survey is None:
        sizes = dict.fromkeys(node.volumes or ())
    name = node_name(node, node.id)
    for found in survey or ():
        if found.kept_until_ns:
            yield ListedVolume(
                name=found.name,
                node_id=node.id,
                node_name=name,
                size_bytes=found.size_bytes,
                is_outdated=True,
                kept_until_ns=found.kept_until_ns,
            )
        else:
            sizes[found.name] = found.size_bytes
    users = list(users_on(view, homes, node.id)) if sizes else []
    # a dead host never reports the end of the tasks that have been replaced
    tasks = [
        each for each in view.tasks_of_node(node.id) if may_be_running(each) and (each.is_wanted or not is_down(node))
    ]
    for volume, size_bytes in sizes.items():
        slots = [(user.service.spec.name, user.slot) for user in users if volume in user.volumes]
        running = {view.revision_of(task).spec.name for task in tasks if volume in data_of_task(view, task)}
        copy = homes.catalog.copy_on(volume, node.id)
        is_left = copy.state == CopyState.OUTDATED and not copy.is_damaged and not running
        saved = None if is_left else last_saved(view, homes.catalog, volume, node.id)
        yield ListedVolume(
            name=volume,
            node_id=node.id,
            node_name=name,
            size_bytes=size_bytes,
            services=tuple(sorted(running.union(service for service, _ in slots))),
            backed_up_at_ns=saved.snapshot.at_ns if saved else 0,
            proven_at_ns=saved.proven_at_ns if saved else 0,
            is_outdated=is_left,
            note=_note(view, homes.catalog, node, volume, survey is not None),
        )


def _note(view: SwarmView, catalog: Catalog, node: Node, volume: str, has_answered: bool) -> str:
    for move in MOVES.all(view).values():
        if volume in move.volumes and node.id == move.source_id and not move.has_ended:
            target = node_name(view.node(move.target_id), move.target_id)
            return f"being {move.participle} on {target}" if move.is_restore else f"moving to {target}"
    copy = catalog.copy_on(volume, node.id)
    if copy.is_damaged:
        return f"damaged ({copy.damage})"
    if has_answered:
        return ""
    return "node is down" if is_down(node) else "node did not answer"
