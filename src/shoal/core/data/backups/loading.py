"""Restores from a dump. Its node loads it into empty copies of all the slot's volumes, which then replace them."""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.volumes.moves.groups import holders
from shoal.core.services.data_sources import is_folder
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.model.base import replace
from shoal.model.volumes.moves import Move


def loader_of(view: SwarmView, volume: str, slots: Collection[tuple[str, int]] = ()) -> Subject | None:
    """Return a slot whose command loads dumps into a volume, preferably one of `slots`."""
    found = (subject for subject in subjects(view) if subject.settings.load_command and volume in subject.volumes)
    return max(found, key=lambda subject: (subject.name, subject.slot) in slots, default=None)


def saved_and_restored_names(view: SwarmView, name: str) -> tuple[str, str]:
    """Return the name of the snapshots, and what they replace. The dump of a folder has the name of its service."""
    for subject in subjects(view):
        is_dump_of_folder = subject.settings.command and subject.names == (subject.name,) and subject.volumes
        if is_dump_of_folder and name in (subject.name, *subject.volumes):
            folder = name if is_folder(name) else subject.volumes[0]
            return subject.name, folder
    return name, name


def files_beside_dump(move: Move, untouched: Collection[str]) -> dict[str, str]:
    """Return the snapshots for the lost volumes that a load has left empty."""
    return {name: snapshot_id for name, snapshot_id in move.snapshots_beside_dump.items() if name in untouched}


def after_load(view: SwarmView, move: Move, untouched: Collection[str]) -> Move:
    """Leave out the volumes that have data of which the dump has none, such as uploads. Raises Conflict."""
    snapshots = move.snapshots | files_beside_dump(move, untouched)
    for volume in (name for name in untouched if name not in move.snapshots_beside_dump):
        having = [node.id for node in holders(view, volume) if not is_down(node)]
        if move.target_id in having or (is_folder(volume) and not having):
            snapshots.pop(volume, None)
        elif having:
            raise Conflict(f"the dump has nothing of volume {volume}, which would be left behind: restore on its node")
    return replace(move, volumes=tuple(sorted(snapshots)), snapshots=snapshots)
