"""Gets snapshots back on this node: as copies for a restore, or as scratch data for a rehearsal."""

from __future__ import annotations

import os
from collections.abc import Collection
from functools import partial
from pathlib import Path

from shoal.agent.backups.scratch_containers import Trial
from shoal.agent.node_parts import NodeParts
from shoal.agent.volumes.progress import ProgressMeter
from shoal.agent.volumes.staging import StagedCopies
from shoal.agent.volumes.users import folder_of, running_writers, saved_volume
from shoal.engine.backups import DUMP_FILE, Restic
from shoal.engine.engine import RuncEngine
from shoal.engine.volumes.local_volumes import DATA
from shoal.engine.volumes.transfer.changes import flush
from shoal.engine.volumes.transfer.folders import HostFolders, copy_name
from shoal.engine.volumes.transfer.merging import Merge
from shoal.errors import Conflict, NotFound
from shoal.language.texts import size_text
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.backups import DUMP
from shoal.model.volumes import calls

# a dump, and a database that is at least as large
DUMP_SPACE_FACTOR = 2
_OTHERWISE = ", or choose another node"


class NodeRestores:
    """Serves one request, from a repository that is open. All methods raise ShoalError and OSError."""

    def __init__(
        self, engine: RuncEngine, parts: NodeParts, places: StagedCopies, restic: Restic, meter: ProgressMeter
    ) -> None:
        self._engine = engine
        self._parts = parts
        self._places = places
        self._restic = restic
        self._meter = meter

    async def fetch(self, call: calls.FetchSnapshot) -> None:
        size_bytes = await self._restic.size_bytes(call.snapshot_id)
        directory = await self._empty_copy(call.move_id, call.volume)
        async with self._places.reserving(size_bytes, _OTHERWISE):
            await self._restore(call.snapshot_id, size_bytes, directory)

    async def restore_path(self, call: calls.RestorePath) -> calls.PathRestored:
        volume = Path(saved_volume(self._engine, call.volume).mountpoint)
        size_bytes = await self._restic.size_of_path(call.snapshot_id, call.path)
        if size_bytes is None:
            raise NotFound(
                f"snapshot {call.snapshot_id[:8]} has no {call.path}: check the path, or choose an earlier --snapshot "
                f"from shoal volume backups {call.volume}"
            )
        async with self._places.reserving(size_bytes, ""), self._places.for_backup() as place:
            await self._restic.restore(call.snapshot_id, place, call.path)
            if not os.path.lexists(place / DATA / call.path):
                raise Conflict(f"restic could not restore {call.path} alone: name the folder that has it")
            await in_own_thread(flush, place)
            is_in_use = bool(running_writers(self._engine, (call.volume,)))
            merge = Merge(place / DATA, partial(self._place_for_replaced, call.volume), is_in_use)
            await uninterrupted(in_own_thread(merge.into, volume))
        return calls.PathRestored(count=merge.count, kept_in=str(merge.kept_in or ""))

    def _place_for_replaced(self, volume: str) -> Path:
        staging_area, now_ns = self._places.staging_area, self._parts.clock.now_ns()
        folder = folder_of(self._engine, volume)
        if not folder:
            return staging_area.place_for_replaced(volume, now_ns) / DATA
        place = HostFolders(staging_area).place_for_old(folder, now_ns)
        # the folder itself may have kept others from reading its files
        place.mkdir(mode=0o700)
        return place

    async def load(self, call: calls.LoadDump) -> calls.DumpLoaded:
        size_bytes, places = await self._restic.size_bytes(call.snapshot_id), self._places
        copies = {volume: await self._empty_copy(call.move_id, volume) for volume in call.volumes}
        async with places.reserving(DUMP_SPACE_FACTOR * size_bytes, _OTHERWISE), places.for_backup() as place:
            trial = Trial(self._engine, self._parts, places, self._meter, call.service, place)
            data = await self._restore(call.snapshot_id, size_bytes, place / DUMP)
            written = _stored_in(await trial.load(data / DUMP_FILE), call.volumes)
            for volume, directory in copies.items():
                if volume not in trial.directories:
                    raise Conflict(f"the service no longer writes to {volume}")
                trial.directories[volume].rename(directory / DATA)
        return calls.DumpLoaded(written=written)

    async def rehearse(self, call: calls.RehearseRestore) -> calls.Rehearsed:
        places, first = self._places, call.snapshots[0]
        sizes = {each.id: await self._restic.size_bytes(each.id) for each in call.snapshots}
        needed_bytes = sum(sizes.values()) * (DUMP_SPACE_FACTOR if first.kind == DUMP else 1)
        async with places.reserving(needed_bytes, _OTHERWISE), places.for_backup() as place:
            restored = {
                each.volume: await self._restore(each.id, sizes[each.id], place / each.id) for each in call.snapshots
            }
            verdict, caveat = "its files are intact", ""
            if call.service is not None:
                trial = Trial(self._engine, self._parts, places, self._meter, call.service, place)
                if first.kind == DUMP:
                    written = await trial.load(restored[first.volume] / DUMP_FILE)
                    _stored_in(written, call.volumes or written)
                    caveat = "".join(
                        f"; the dump has nothing of {each}" for each in call.volumes if each not in written
                    )
                else:
                    trial.files = {source: path for source, path in restored.items() if path.is_file()}
                    trial.directories = {source: path for source, path in restored.items() if source not in trial.files}
                verdict = await trial.check()
        ids = ", ".join(each[:8] for each in sizes)
        size = size_text(sum(sizes.values()))
        return calls.Rehearsed(outcome=f"snapshot {ids} ({size}) restores, and {verdict}{caveat}")

    async def _empty_copy(self, move_id: str, volume: str) -> Path:
        directory = self._places.of_move(move_id) / copy_name(volume)
        await in_own_thread(self._places.staging_area.remove, directory)
        directory.mkdir()
        return directory

    async def _restore(self, snapshot_id: str, size_bytes: int, directory: Path) -> Path:
        """Return the directory with the snapshot's data."""
        directory.mkdir(exist_ok=True)
        self._meter.begin_filling(
            f"fetching snapshot {snapshot_id[:8]}", self._places.staging_area.free_bytes, size_bytes
        )
        await self._restic.restore(snapshot_id, directory)
        return directory / DATA


def _stored_in(written: set[str], volumes: Collection[str]) -> tuple[str, ...]:
    """Return the volumes that a load has written to. Raises Conflict if a restore would bring nothing back."""
    if not written.intersection(volumes):
        raise Conflict(
            "the load command has written to none of the service's volumes: it must read the dump from its standard "
            "input, and the database must keep its files in a named volume"
        )
    return tuple(sorted(written.intersection(volumes)))
