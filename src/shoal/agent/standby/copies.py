"""Takes this node's snapshots, sends them to its standby nodes, and holds the copies of others."""

from __future__ import annotations

import asyncio
import contextlib
import filecmp
import secrets
import shutil
import socket
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from functools import partial
from pathlib import Path

import msgspec

from shoal.agent.node_parts import NodeParts
from shoal.agent.standby.pooling import Pooling
from shoal.agent.volumes.pieces import Receive, carry
from shoal.agent.volumes.staging import StagedCopies
from shoal.agent.volumes.users import running_writers
from shoal.core.data.standby.copies import needless_snapshots
from shoal.core.services.data_sources import is_folder
from shoal.engine.engine import RuncEngine
from shoal.engine.project_files.carried_ledgers import LEDGERS
from shoal.engine.volumes.local_volumes import DATA, RECORD_FILE
from shoal.engine.volumes.pool.pool_file import PoolFile
from shoal.engine.volumes.pool.snapshots import PoolSnapshots, stack_of
from shoal.engine.volumes.transfer.changes import usage_of
from shoal.engine.volumes.transfer.folders import HostFolders, copy_name
from shoal.errors import Conflict, NotFound
from shoal.lib.disk.btrfs import allocation_of
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import sync_directory
from shoal.lib.locks import NamedLocks
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.lib.units import SECOND_NS
from shoal.model.base import Done, replace
from shoal.model.containers.volume import Volume
from shoal.model.volumes import pool_calls
from shoal.model.volumes.standby import PooledSource, PoolSnapshot, standby_key
from shoal.rpc.relay import NodeEnd

# While nothing changes, the time of a copy is only written this often. After a restart, it then seems that much older.
STORED_TIME_NS = 60 * SECOND_NS
SPACE_CHECK_SECONDS = 0.25
MAX_ATTEMPTS = 3


class StandbyCopies:
    """All methods raise ShoalError and OSError."""

    def __init__(self, engine: RuncEngine, parts: NodeParts, staged: StagedCopies, pooling: Pooling) -> None:
        self._engine = engine
        self._parts = parts
        self._staged = staged
        self._pooling = pooling
        self._places = engine.volumes.pool
        self._file = PoolFile(self._places)
        self._snapshots = PoolSnapshots(self._places)
        self._later_times_ns: dict[str, int] = {}
        self._ids_in_use: list[str] = []
        # by the key of a copy: the snapshot that has arrived, until the leader says that its sender has finished
        self._arrived_ids: dict[str, str] = {}
        self._locks = NamedLocks()

    def list(self) -> tuple[PoolSnapshot, ...]:
        """Return the snapshots, oldest first. Blocking."""
        return tuple(
            replace(snapshot, at_ns=self._later_times_ns.get(snapshot.id, snapshot.at_ns))
            for snapshot in self._snapshots.list()
        )

    def remove_needless(self, standby_keys: Sequence[str]) -> None:
        """Blocking."""
        now_ns = self._parts.clock.now_ns()
        for snapshot in needless_snapshots(self.list(), self._parts.node_id, standby_keys, now_ns):
            self._remove(snapshot)
        self._snapshots.remove_unlisted(lambda id_: id_ in self._ids_in_use or id_ in self._arrived_ids.values())

    async def send(self, end: NodeEnd, receive: Receive, call: pool_calls.SendSnapshot) -> None:
        async with self._locks[call.stack]:
            sources = await in_own_thread(self._sources_of, call.stack, call.left_behind)
            for source in (each for each in call.required if each not in sources):
                raise Conflict(f"{source} is missing from the pool of {socket.gethostname()}: see shoal status")
            base = await in_own_thread(self._keep_only_base, call)
            is_alike = base is not None and base.sources == sources
            if base is not None and is_alike and not await in_own_thread(self._snapshots.has_changed, base):
                await end.send(pool_calls.SnapshotTaken(snapshot=replace(base, at_ns=call.at_ns)))
                return
            snapshot = PoolSnapshot(id=_new_id(), stack=call.stack, at_ns=call.at_ns, sources=sources)
            with self._using(snapshot):
                path = await self._take(snapshot)
                # afterwards, so that no damage can come between the look and the snapshot
                await self._parts.stamps.refuse_damaged(set(call.required).difference(call.unchecked))
                await in_own_thread(self._snapshots.keep, snapshot)
                full_size_bytes = (await in_own_thread(usage_of, path)).size_bytes if base is None else 0
                await end.send(pool_calls.SnapshotTaken(snapshot=snapshot, full_size_bytes=full_size_bytes))
                await self._snapshots.send(snapshot, base, partial(carry, end, receive))
        await end.send(Done())

    async def receive(self, end: NodeEnd, receive: Receive, call: pool_calls.ReceiveSnapshot) -> None:
        key = standby_key(call.snapshot.origin_id, call.snapshot.stack)
        async with self._locks[key]:
            await in_own_thread(self._check_space, call.full_size_bytes)
            await end.send(Done())
            with self._using(call.snapshot):
                receiving = asyncio.create_task(self._snapshots.receive(call.snapshot, partial(carry, end, receive)))
                try:
                    while not (await asyncio.wait({receiving}, timeout=SPACE_CHECK_SECONDS))[0]:
                        await in_own_thread(self._check_space)
                    receiving.result()
                finally:
                    await cancel_and_wait(receiving)
                self._arrived_ids[key] = call.snapshot.id

    async def keep_copy(self, snapshot: PoolSnapshot) -> None:
        async with self._locks[standby_key(snapshot.origin_id, snapshot.stack)]:
            await uninterrupted(in_own_thread(self._keep_copy, snapshot))

    async def keep_before_update(self, call: pool_calls.KeepSnapshot) -> None:
        sources = await in_own_thread(self._sources_of, call.stack, call.left_behind)
        snapshot = PoolSnapshot(
            id=_new_id(),
            stack=call.stack,
            at_ns=call.at_ns,
            sources=sources,
            deployment=call.deployment,
            service=call.service,
        )
        if sources:
            with self._using(snapshot):
                await self._take(snapshot)
                data_bytes = (await in_own_thread(allocation_of, self._places.mount)).data_bytes
                await in_own_thread(self._snapshots.keep, replace(snapshot, data_bytes=data_bytes))

    async def clone(self, call: pool_calls.CloneSnapshot) -> None:
        snapshots = await in_own_thread(self.list)
        snapshot = next((each for each in snapshots if each.id == call.snapshot_id), None)
        if snapshot is None or call.source not in snapshot.sources:
            raise NotFound(f"{socket.gethostname()} no longer has snapshot {call.snapshot_id[:8]}")
        copy = self._staged.of_move(call.move_id) / copy_name(call.volume)
        with self._using(snapshot):
            origin = await in_own_thread(self._snapshots.data_of, snapshot, call.source)
            await in_own_thread(self._staged.staging_area.remove, copy)
            (copy / DATA).mkdir(parents=True)
            await self._pooling.fill(copy / DATA, origin, snapshot.stack)
            if (ledgers := origin.with_name(LEDGERS)).is_dir() and not ledgers.is_symlink():
                await in_own_thread(partial(shutil.copytree, ledgers, copy / LEDGERS, symlinks=True))
        _write_record(copy, call.source, snapshot.sources[call.source])

    async def keep_as_replaced(self, call: pool_calls.KeepAsReplaced) -> None:
        async with self._locks[standby_key(call.origin_id, call.stack)]:
            copies = await in_own_thread(self._snapshots.list_of, call.origin_id, call.stack)
            if not copies or call.source not in copies[-1].sources:
                return
            place_id, name = _new_id(), call.source
            try:
                await self.clone(
                    pool_calls.CloneSnapshot(move_id=place_id, volume=name, source=name, snapshot_id=copies[-1].id)
                )
                await in_own_thread(self._put_among_replaced, place_id, name)
            finally:
                await self._staged.release(place_id)

    def _put_among_replaced(self, place_id: str, source: str) -> None:
        staging_area, now_ns = self._staged.staging_area, self._parts.clock.now_ns()
        copy = self._staged.of_move(place_id) / copy_name(source)
        if is_folder(source):
            folders = HostFolders(staging_area)
            old = folders.place_for_old(source, now_ns)
            folders.replace_with(copy / DATA, str(old), place_id, old)
        else:
            replaced = staging_area.place_for_replaced(source, now_ns)
            copy.rename(replaced)
            sync_directory(replaced.parent)

    @contextlib.asynccontextmanager
    async def for_backup(self, sources: Collection[str]) -> AsyncIterator[Sequence[Path]]:
        """Provide a directory for each of these sources, which are all of one stack, as of one moment."""
        stacks = await in_own_thread(self._pooling.stacks)
        (stack,) = {stacks[source] for source in sources}
        in_stack = await in_own_thread(self._sources_of, stack)
        snapshot = PoolSnapshot(id=_new_id(), stack=stack, at_ns=0, sources=in_stack)
        with self._using(snapshot):
            path = await self._take(snapshot, is_writable=True)
            for source in sources:
                _write_record(path / in_stack[source].entry, source, in_stack[source])
            yield [path / in_stack[source].entry for source in sources]

    @contextlib.asynccontextmanager
    async def holding(self, origin_id: str, stack: str, sources: Collection[str]) -> AsyncIterator[Sequence[Path]]:
        """Provide the directories of a standby copy, which stays during the block although later ones arrive."""
        with contextlib.ExitStack() as use:
            async with self._locks[standby_key(origin_id, stack)]:
                copies = await in_own_thread(self._snapshots.list_of, origin_id, stack)
                if not copies or not copies[-1].sources.keys() >= set(sources):
                    raise NotFound(f"{socket.gethostname()} no longer has that standby copy of {stack}")
                use.enter_context(self._using(copies[-1]))
            yield [(await in_own_thread(self._snapshots.data_of, copies[-1], each)).parent for each in sources]

    @contextlib.contextmanager
    def _using(self, snapshot: PoolSnapshot) -> Iterator[None]:
        """Keep a snapshot during the block. If it has no record afterwards, `remove_needless` removes it."""
        self._ids_in_use.append(snapshot.id)
        try:
            yield
        finally:
            self._ids_in_use.remove(snapshot.id)

    async def _take(self, snapshot: PoolSnapshot, *, is_writable: bool = False) -> Path:
        """Pause the writers for it. Otherwise a file could have its new size, but zeros instead of its last data."""
        await in_own_thread(self._check_space)
        take = partial(self._snapshots.take, snapshot, is_writable=is_writable)
        for _ in range(MAX_ATTEMPTS):
            await in_own_thread(self._snapshots.prepare, snapshot)
            writers = self._writers(snapshot)
            ids = [container_id for container_id, _ in writers]
            path = await self._engine.changes.brief_pauses.run(ids, take, self._parts.clock)
            if self._writers(snapshot) <= writers:
                return path
            await in_own_thread(self._snapshots.remove, snapshot)
        raise Conflict(f"on {socket.gethostname()}, writers of the data have started during each snapshot")

    def _writers(self, snapshot: PoolSnapshot) -> set[tuple[str, int]]:
        """Return the id of each, and the time of its start."""
        return {(each.id, each.state.started_at_ns) for each in running_writers(self._engine, snapshot.sources)}

    def _check_space(self, coming_bytes: int = 0) -> None:
        if self._file.grow(coming_bytes).is_short:
            raise Conflict(f"the pool of {socket.gethostname()} is nearly full, and can't grow: free some space there")

    def _sources_of(self, stack: str, left_out: Collection[str] = ()) -> dict[str, PooledSource]:
        """Return what a snapshot of a stack would have, after putting the ledgers of its folders beside their data."""
        labels = {volume.name: volume.labels for volume in self._engine.volumes.local()}
        entries = {source: entry for source, entry in self._pooling.entries().items() if stack_of(entry) == stack}
        for folder in filter(is_folder, entries):
            self._pack_ledgers(folder, self._places.mount / entries[folder])
        return {
            source: PooledSource(entry=Path(entry).name, labels=labels.get(source, {}))
            for source, entry in entries.items()
            if source not in left_out
        }

    def _pack_ledgers(self, folder: str, entry: Path) -> None:
        """Write them only if they have changed, since any write causes a new copy."""
        names = self._engine.ledgers.names_for(folder)
        same, _, _ = filecmp.cmpfiles(self._engine.ledgers.directory, entry / LEDGERS, names, shallow=False)
        if same != names:
            remove_tree(entry / LEDGERS)
            self._engine.ledgers.pack(folder, entry)

    def _keep_only_base(self, call: pool_calls.SendSnapshot) -> PoolSnapshot | None:
        """Return the snapshot that the standby node has too, if this one still has it."""
        sent = [each for each in self._snapshots.list_of("", call.stack) if not each.deployment]
        for snapshot in sent:
            if snapshot.id != call.base_id:
                self._remove(snapshot)
        return next((snapshot for snapshot in sent if snapshot.id == call.base_id), None)

    def _keep_copy(self, snapshot: PoolSnapshot) -> None:
        key = standby_key(snapshot.origin_id, snapshot.stack)
        earlier = self._snapshots.list_of(snapshot.origin_id, snapshot.stack)
        stored = next((each for each in earlier if each.id == snapshot.id), None)
        if stored is None and self._arrived_ids.get(key) != snapshot.id:
            raise NotFound(f"{socket.gethostname()} has lost the copy")
        if stored is None or snapshot.at_ns - stored.at_ns > STORED_TIME_NS:
            self._snapshots.keep(snapshot)
        self._later_times_ns[snapshot.id] = snapshot.at_ns
        self._arrived_ids.pop(key, None)
        for replaced in (each for each in earlier if each.id != snapshot.id):
            self._remove(replaced)

    def _remove(self, snapshot: PoolSnapshot) -> None:
        if snapshot.id not in self._ids_in_use:
            self._snapshots.remove(snapshot)
            self._later_times_ns.pop(snapshot.id, None)


def _new_id() -> str:
    return secrets.token_hex(16)


def _write_record(directory: Path, source: str, pooled: PooledSource) -> None:
    if not is_folder(source):
        (directory / RECORD_FILE).write_bytes(msgspec.json.encode(Volume(name=source, labels=pooled.labels)))
