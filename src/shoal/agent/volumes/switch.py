"""Turns complete copies into this node's volumes and folders, and those that have moved away into old copies."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import msgspec

from shoal.agent.node_parts import NodeParts
from shoal.agent.volumes.staging import StagedCopies
from shoal.agent.volumes.users import folder_of, users
from shoal.core.services.data_sources import is_folder
from shoal.engine.engine import RuncEngine
from shoal.engine.volumes.local_volumes import DATA, RECORD_FILE
from shoal.engine.volumes.transfer.brought_copies import BroughtCopies
from shoal.engine.volumes.transfer.changes import flush
from shoal.engine.volumes.transfer.folders import HostFolders, copy_name
from shoal.engine.volumes.transfer.rsync import SINGLE_FILE
from shoal.errors import Conflict, ShoalError, Unavailable
from shoal.lib.threads import in_own_thread
from shoal.model.containers.container import RunStatus
from shoal.model.containers.volume import Volume, VolumeRequest
from shoal.model.volumes import calls

# in a volume's directory: the id of the move that has brought it
ORIGIN_FILE = "move"


class VolumeSwitch:
    """All methods may be repeated, also by the next daemon. They raise ShoalError and OSError."""

    def __init__(self, engine: RuncEngine, parts: NodeParts, places: StagedCopies) -> None:
        self._engine = engine
        self._parts = parts
        self._places = places
        self._staging_area = places.staging_area
        self._folders = HostFolders(places.staging_area)
        self._brought = BroughtCopies(places.staging_area)

    async def adopt(self, call: calls.AdoptCopies) -> None:
        """Adopt all copies or none: a database and its log must be of one moment.

        Raises Unavailable as long as neither is certain. After any other error, the data is as it was.
        """
        for name, options in call.options.items():
            await self._engine.volumes.create(VolumeRequest(name=name, driver_opts=options))
        with _undecided("cannot tell which data it has"):
            due = [name for name in call.volumes if not self.has_arrived(call.move_id, name)]
            old_places = self._staging_area.begun_switch(call.move_id)
            last_ids = {name: self._brought.last_move_id(name) for name in due if call.is_kept_once}
            brought = {name for name, last_id in last_ids.items() if last_id and self.has_arrived(last_id, name)}
        async with self._parts.gates.replacing([*due, *old_places]):
            try:
                if due:
                    await self._prepare(due, call)
                    old_places = {name: await self._place_for_replaced(name, call) for name in due}
                    await asyncio.to_thread(self._staging_area.begin_switch, call.move_id, old_places)
                for name in due:
                    await self._replace(name, old_places[name], call)
                # last, so that a folder which is put back still has its own ledger
                for name in filter(is_folder, due):
                    copy = self._places.of_move(call.move_id) / copy_name(name)
                    await in_own_thread(self._engine.ledgers.adopt, name, copy)
            except (ShoalError, OSError) as error:
                await self._places.release(call.move_id)
                with _undecided(f"cannot put the earlier data back after a failure ({error})"):
                    for name, old in old_places.items():
                        await self._put_back(name, old, call.move_id)
                raise
        await self._parts.stamps.note_arrival(call.volumes)
        for name in last_ids:
            await asyncio.to_thread(
                self._brought.note, name, call.move_id, old_places[name] if name in brought else None
            )
        with _undecided("cannot complete the switch"):
            await asyncio.to_thread(self._staging_area.end_switch, call.move_id)
        await self._places.release(call.move_id)

    async def discard(self, call: calls.DiscardCopies) -> None:
        await self._places.release(call.move_id)
        await asyncio.to_thread(self._staging_area.end_switch, call.move_id)
        await self.retire(tuple(name for name in call.adopted if self.has_arrived(call.move_id, name)))

    async def retire(self, names: tuple[str, ...]) -> None:
        for name in sorted({each.name for each in self._engine.volumes.local()}.intersection(names)):
            await self._engine.volumes.give_up(name, await self._place_for_old(name))
        for path in filter(is_folder, names):
            self._refuse_if_open(path)
            await in_own_thread(self._folders.retire, path, self._parts.clock.now_ns())

    async def _prepare(self, names: list[str], call: calls.AdoptCopies) -> None:
        if not self._places.has_move(call.move_id):
            raise Conflict(f"{socket.gethostname()} has lost its copy, as by a restart of its daemon")
        place = self._places.of_move(call.move_id)
        for name in names:
            copy = place / copy_name(name)
            if not is_folder(name) or not await asyncio.to_thread(_settle_single_file, copy):
                await asyncio.to_thread(self._label, copy, call)
        await in_own_thread(flush, place / copy_name(names[0]))
        if self._staging_area.pool.is_mounted:
            await in_own_thread(flush, self._staging_area.pool.mount)

    async def _replace(self, name: str, old: Path, call: calls.AdoptCopies) -> None:
        copy = self._places.of_move(call.move_id) / copy_name(name)
        if folder := folder_of(self._engine, name):
            self._refuse_if_open(name)
            is_file = await asyncio.to_thread((copy / DATA).is_file)
            # a file never takes the place of a folder with data
            must_be_empty = not _replaces(call, name) or (is_file and await asyncio.to_thread(Path(folder).is_dir))
            check = partial(self._folders.check_replaceable, must_be_empty=must_be_empty, allows_files=is_file)
            await in_own_thread(check, folder)
            await in_own_thread(self._folders.replace_with, copy / DATA, folder, call.move_id, old)
        else:
            await self._engine.volumes.replace_with(copy, old if _replaces(call, name) else None)

    async def _put_back(self, name: str, old: Path, move_id: str) -> None:
        """Undo as much of `_replace` as was done. It only renames, since the disk may be full."""
        has_arrived = self.has_arrived(move_id, name)
        if folder := folder_of(self._engine, name):
            if has_arrived:
                self._refuse_if_open(name)
            await in_own_thread(self._folders.put_back, folder, move_id, old)
        elif has_arrived and await asyncio.to_thread(old.exists):
            await self._engine.volumes.replace_with(old, old)
        elif has_arrived:
            await self._engine.volumes.give_up(name, old)

    def _refuse_if_open(self, path: str) -> None:
        if running := [each for each in users(self._engine, (path,)) if each.state.status == RunStatus.RUNNING]:
            raise Conflict(f"{path} is in use by the running container {running[0].config.name}")

    def _label(self, directory: Path, call: calls.AdoptCopies) -> None:
        """Give a copy the files of a volume. A restored one has the labels of the one it replaces, or its own."""
        name, record, labels = directory.name, directory / RECORD_FILE, call.labels.get(directory.name, {})
        if (directory / DATA).is_symlink() or not (directory / DATA).is_dir() or record.is_symlink():
            raise Conflict(f"the copy of {name} is not that of a volume")
        with contextlib.suppress(FileNotFoundError, msgspec.DecodeError):
            saved = msgspec.json.decode(record.read_bytes(), type=Volume)
            labels = saved.labels if saved.name == name else labels
        labels = next((each.labels for each in self._engine.volumes.local() if each.name == name), labels)
        volume = Volume(name=name, labels=labels, created_at_ns=self._parts.clock.now_ns())
        record.write_bytes(msgspec.json.encode(volume))
        (directory / ORIGIN_FILE).unlink(missing_ok=True)
        (directory / ORIGIN_FILE).write_text(call.move_id)
        directory.chmod(0o701)

    def has_arrived(self, move_id: str, name: str) -> bool:
        if folder := folder_of(self._engine, name):
            return self._folders.has_arrived(folder, move_id)
        volume = next((each for each in self._engine.volumes.local() if each.name == name), None)
        with contextlib.suppress(FileNotFoundError):
            return volume is not None and Path(volume.mountpoint).with_name(ORIGIN_FILE).read_text() == move_id
        return False

    async def _place_for_replaced(self, name: str, call: calls.AdoptCopies) -> Path:
        at_ns = call.outdated.get(name, 0)
        # an earlier attempt may have used that place
        is_taken = not is_folder(name) and await asyncio.to_thread(
            self._staging_area.replaced_place(name, at_ns).exists
        )
        return await self._place_for_old(name, _replaces(call, name), 0 if is_taken else at_ns)

    async def _place_for_old(self, name: str, is_replaced: bool = False, at_ns: int = 0) -> Path:
        now_ns, staging_area = at_ns or self._parts.clock.now_ns(), self._staging_area
        if is_folder(name) or (is_replaced and folder_of(self._engine, name)):
            return await asyncio.to_thread(self._folders.place_for_old, folder_of(self._engine, name), now_ns)
        choose = staging_area.place_for_replaced if is_replaced else staging_area.place_for_old
        return await asyncio.to_thread(choose, name, now_ns)


def _replaces(call: calls.AdoptCopies, name: str) -> bool:
    return call.replaces or name in call.outdated


def _settle_single_file(copy: Path) -> bool:
    """Return whether the data of a copy is a single file. One that a move has brought becomes that data here."""
    data, received = copy / DATA, copy / SINGLE_FILE / SINGLE_FILE
    if received.is_file():
        data.rmdir()
        received.rename(data)
    return data.is_file() and not data.is_symlink()


@contextlib.contextmanager
def _undecided(problem: str) -> Iterator[None]:
    """Turn an error into one after which the leader asks again, and keeps the tasks stopped."""
    try:
        yield
    except (ShoalError, OSError) as error:
        raise Unavailable(f"{socket.gethostname()} {problem}: {error}") from error
