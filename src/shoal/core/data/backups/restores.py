"""Turns a request for a restore into a `Move` that takes its data from snapshots, or refuses it.

A user names one volume, but its slot needs all of its volumes on one node. If the node of `db.1` is lost, a restore of
`data` on another node therefore brings `logs` too, from the same *run* of the backup if possible. On a node that has an
intact `logs`, that volume stays as it is.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Sequence
from posixpath import normpath

from shoal.core.containers.volume import check_volume
from shoal.core.data.backups.loading import loader_of
from shoal.core.data.backups.origins import of_complete_runs, of_one_swarm
from shoal.core.data.backups.subject import Subject
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.damage import damage_obstacle
from shoal.core.data.members.restored import has_other_data
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.missing import MissingData
from shoal.core.data.volumes.moves.groups import Group, direct_users, group_of, has_volume, holders
from shoal.core.data.volumes.moves.obstacles import node_obstacle, placement_obstacle
from shoal.core.data.volumes.moves.requests import host_names, refuse_conflicting_move
from shoal.core.data.volumes.sharing import bound_paths
from shoal.core.members.quorum import has_members
from shoal.core.services.data_sources import is_folder
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.language.host_paths import is_data_folder
from shoal.model.backups import BACKUPS, DUMP, FILES, STATE, BackupState, Snapshot, slot_key
from shoal.model.base import replace
from shoal.model.objects import Node, node_name
from shoal.model.volumes.calls import FoundFolder
from shoal.model.volumes.moves import Move


def check_replaceable(volume: str) -> None:
    """Raises InvalidArgument."""
    if not is_folder(volume):
        check_volume(volume, {})
    elif not is_data_folder(volume):
        raise InvalidArgument(f"{volume} belongs to the system, so it isn't replaced: choose another folder")


def restore_nodes(view: SwarmView, volume: str, chosen: Node | None) -> tuple[Node | None, Node]:
    """Return the node whose volume a restore replaces, if any, and the one that gets the data.

    Raises:
        InvalidArgument, Conflict: the user has to choose a node, or another one.
    """
    check_replaceable(volume)
    # a volume that is missing belongs beside the others of its slots
    gone = MissingData(view, Homes(view)).named(volume)
    chosen_id = chosen.id if chosen is not None else None
    missed_on = {missed.node_id for missed in gone if not missed.found_on or missed.node_id == chosen_id}
    missing = [node for node in view.nodes() if node.id in missed_on]
    having = missing or holders(view, volume)
    if chosen in having:
        having = [chosen]
    elif len(having) > 1:
        # replicas that share the name: only a node that is lost can be meant
        having = [node for node in having if is_down(node)]
        if len(having) != 1:
            raise InvalidArgument(f"several nodes have a volume {volume}: choose one of them with --node")
    source = having[0] if having else None
    usable = [node for node in (having or view.nodes()) if not node_obstacle(node)]
    if chosen is None and len(usable) != 1:
        where = f"its {node_obstacle(source)}" if source is not None else "no node has it"
        raise InvalidArgument(f"choose a node for volume {volume} with --node: {where}")
    target = chosen or usable[0]
    if obstacle := node_obstacle(target):
        raise Conflict(f"cannot restore volume {volume}: {obstacle}")
    return source, target


def choose_snapshot(
    snapshots: Sequence[Snapshot], volume: str, wanted_id: str, takes_dump: bool, swarm_id: str, hostname: str = ""
) -> Snapshot:
    """Return a volume's snapshot by the start of its id, or the newest. Raises NotFound, InvalidArgument.

    `hostname`: of the node that gets the data. Of a global service's snapshots, only its own come unasked.
    """
    found = [snapshot for snapshot in snapshots if snapshot.volume == volume and snapshot.kind != STATE]
    found = [snapshot for snapshot in found if snapshot.id.startswith(wanted_id)]
    listing = f"shoal volume backups {volume}"
    if found and not wanted_id:
        found = [snapshot for snapshot in found if snapshot.hostname in ("", hostname)]
        if not found:
            raise InvalidArgument(f"only other nodes have saved a volume {volume}: choose a --snapshot from {listing}")
    if not found:
        raise NotFound(
            f"the repository has no snapshot {wanted_id} of volume {volume}: see {listing}".replace("  ", " ")
        )
    if len(found) > 1 and wanted_id:
        raise InvalidArgument(f"--snapshot: several ids begin with {wanted_id}: see {listing}")
    found = list(of_one_swarm(found, swarm_id))
    complete_ids = {snapshot.id for snapshot in of_complete_runs(snapshots)}
    complete = [snapshot for snapshot in found if snapshot.id in complete_ids]
    newest = (complete or found)[-1]
    if any(snapshot.service_name == newest.service_name and snapshot.slot != newest.slot for snapshot in found):
        raise InvalidArgument(f"several replicas have a volume {volume}: choose a --snapshot from {listing}")
    if newest.kind == DUMP and not takes_dump:
        raise InvalidArgument(
            f"snapshot {newest.id[:8]} is a dump, and no service has a command that loads it: give it one with "
            f"shoal service update --backup-load COMMAND, or restore it with --to {volume}_dump, "
            "and load the file `dump` from that volume"
        )
    return newest


def new_restore(
    view: SwarmView,
    draft: Move,
    chosen: Snapshot,
    snapshots: Sequence[Snapshot],
    target: Node,
    folders: Sequence[FoundFolder] = (),
) -> Move:
    """Complete the restore of one volume with those that its slots also need on the node. Raises Conflict.

    `folders`: those of `folders_to_survey` that the target has.
    """
    (volume,) = draft.volumes
    group = group_of(view, draft.volumes, draft.source_id)
    loader = loader_of(view, volume, group.slots) if chosen.kind == DUMP else None
    if chosen.kind == DUMP and group.users and loader is None:
        raise Conflict(f"--to: service {group.slots[0][0]} uses volume {volume}: choose a new name for the dump")
    # the snapshot for each volume that is replaced
    ids = {volume: chosen.id}
    if loader is not None:
        _check_can_load(view, loader, volume)
        loaded = set(loader.volumes) - {folder.path for folder in folders if folder.obstacle}
        ids = dict.fromkeys(sorted(loaded) or [volume], chosen.id)
        draft = replace(draft, dump_id=chosen.id, loader_key=loader.key)
    run, best = _snapshot_ids(snapshots, chosen)
    present = {folder.path for folder in folders}
    filled = {folder.path for folder in folders if folder.has_data}
    if loader is not None:
        # the files beside a dump have runs of their own
        run = {name: best[name] for name in group.volumes if name in best and name != volume}
        lost = {name: run[name] for name in run if _lacks_current_copy(view, target, name, filled)}
        draft = replace(draft, snapshots_beside_dump=lost | _also_lost(view, group, run, filled))
    for name in group.volumes:
        if name in ids or not _lacks_current_copy(view, target, name, filled):
            continue
        if name in best:
            ids[name] = best[name]
        elif not is_folder(name):
            _check_without_snapshot(view, name, volume, target, snapshots)
        elif name not in present and draft.source_id != target.id:
            raise Conflict(
                f"{name} belongs with {volume} but has no snapshot: copy it to that node first, or create it"
            )
    # as when a whole disk has gone back in time
    damaged = {name: run[name] for name in group.volumes if name in run and damage_obstacle(view, (name,), target.id)}
    ids = damaged | ids
    if volume == chosen.volume:
        ids = _also_lost(view, group, run, filled) | ids
    _check_target(view, draft, group, ids, target)
    return replace(draft, volumes=tuple(sorted(ids)), snapshots=ids, slots=group.slots)


def _snapshot_ids(snapshots: Sequence[Snapshot], chosen: Snapshot) -> tuple[dict[str, str], dict[str, str]]:
    """Return by volume the snapshots of the chosen run, and the same with the newest for the volumes that it lacks."""
    of_run, newest = {}, {}
    for snapshot in snapshots:
        is_of_same_host = snapshot.hostname in ("", chosen.hostname)
        if snapshot.swarm_id == chosen.swarm_id and snapshot.kind == FILES and is_of_same_host:
            newest[snapshot.volume] = snapshot.id
            if snapshot.run == chosen.run:
                of_run[snapshot.volume] = snapshot.id
    return of_run, newest | of_run


def _check_target(view: SwarmView, draft: Move, group: Group, restored: Collection[str], target: Node) -> None:
    """Raise Conflict unless a node can take the restored volumes now, and run their slots."""
    (volume,) = draft.volumes
    refuse_conflicting_move(view, group.volumes, (target.id,))
    refuse_other_users(view, draft, restored, target)
    if draft.source_id == target.id:
        return
    obstacle = placement_obstacle(view, group, draft.source_id, target, draft.started_at_ns, is_restore=True)
    if obstacle:
        raise Conflict(f"cannot restore volume {volume}: {obstacle}")


def partial_restore_warnings(move: Move, chosen: Snapshot, snapshots: Iterable[Snapshot]) -> list[str]:
    """Name what was saved together with the chosen snapshot, and stays as it is. The service may need both to match."""
    return [
        f"warning: {snapshot.volume} was saved together with {chosen.volume}, but keeps its present data; "
        f"to restore it too: shoal volume restore --snapshot {snapshot.id[:8]} {shlex.quote(snapshot.volume)}"
        for snapshot in snapshots
        if (snapshot.run, snapshot.slot, snapshot.kind) == (chosen.run, chosen.slot, FILES)
        and snapshot.volume not in move.volumes
    ]


def _check_can_load(view: SwarmView, loader: Subject, volume: str) -> None:
    if loader.service is not None and has_members(loader.service) and has_other_data(view, loader.service, loader.slot):
        raise Conflict(
            f"a dump in volume {volume} would set one member apart from the others: "
            f"restore it with --to {volume}_dump, and load the file `dump` through the primary; "
            "if the hosts of the others are lost, remove their nodes first"
        )


def folders_to_survey(view: SwarmView, volume: str, source_id: str, run: Iterable[Snapshot]) -> tuple[str, ...]:
    """Return the folders that a restore may have to bring along. Only their node can tell whether they exist."""
    names = {*group_of(view, (volume,), source_id).volumes, *(snapshot.volume for snapshot in run)}
    return tuple(sorted(filter(is_folder, names)))


def known_spelling(view: SwarmView, name: str) -> str:
    """Return a folder's path as its service writes it, such as with or without a slash at the end."""
    if not is_folder(name):
        return name
    for service in view.services():
        for path in bound_paths(service.spec):
            if normpath(path) == normpath(name):
                return path
    return normpath(name)


def _also_lost(view: SwarmView, group: Group, run: dict[str, str], filled: set[str]) -> dict[str, str]:
    """Return the other snapshots of a backup whose data is lost too, although no slot waits for it."""
    if not group.users:
        # its service is yet to be deployed, and would create the others empty
        return {name: run[name] for name in sorted(run.keys() - filled) if is_folder(name) or not holders(view, name)}
    for service_name, slot in group.slots:
        state = BACKUPS.get(view, slot_key(service_name, slot))
        if state is not None and _has_started_empty(state):
            return {name: run[name] for name in group.volumes if name in run}
    return {}


def _has_started_empty(state: BackupState) -> bool:
    """Whether a slot has gone on without its data, and neither a backup nor a restore has settled that."""
    is_unsettled = state.lost_at_ns > max(state.succeeded_at_ns, state.restored_at_ns)
    return is_unsettled and state.has_started_empty


def refuse_other_users(view: SwarmView, draft: Move, volumes: Iterable[str], target: Node) -> None:
    """Refuse before anything is stopped if the target's own volume of that name is in use."""
    if draft.source_id == target.id:
        return
    users = [task for task in direct_users(view, volumes, target.id) if task.is_wanted]
    if users:
        name = view.revision_of(users[0]).spec.name
        raise Conflict(
            f"cannot restore volume {draft.volumes[0]}: service {name} uses another one of that name on node "
            f"{node_name(target, target.id)}: stop that service, or choose another node"
        )


def _lacks_current_copy(view: SwarmView, node: Node, volume: str, filled_folders: Collection[str]) -> bool:
    if not has_volume(view, node, volume) or (is_folder(volume) and volume not in filled_folders):
        return True
    # the copy is outdated if all slots that have used it have gone on elsewhere
    catalog = Catalog(view)
    was_used = bool(catalog.firm_bindings_on(volume, node.id))
    is_still_used = any(binding.node_id == node.id for binding in catalog.surviving_bindings(volume))
    return was_used and not is_still_used


def _check_without_snapshot(
    view: SwarmView, name: str, restored: str, target: Node, snapshots: Iterable[Snapshot]
) -> None:
    """Refuse to leave a volume's data behind. An outdated copy will do if it is the best that can be reached."""
    having, place = holders(view, name), node_name(target, target.id)
    if any((snapshot.kind, snapshot.volume) == (DUMP, name) for snapshot in snapshots) and loader_of(view, name):
        raise Conflict(f"volume {name} belongs with {restored}, and has a dump: restore {name}, which brings both")
    refusal = f"volume {name} belongs with {restored} but has no snapshot"
    if having and not has_volume(view, target, name):
        raise Conflict(
            f"{refusal}: restore on its node, or first create an empty one on {place}: docker volume create {name}"
        )
    if not all(map(is_down, having)):
        raise Conflict(f"{refusal}, and its copy on {place} is outdated: restore on {host_names(having)}")
