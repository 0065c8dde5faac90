"""Moves volumes and folders into this node's pool, and out of it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import socket
import tempfile
from collections.abc import AsyncIterator, Collection, Iterator, Mapping
from pathlib import Path

import structlog

from shoal.agent.node_parts import NodeParts
from shoal.agent.standby.writers_above import refuse_open_files, writable_folders_above
from shoal.agent.volumes.pauses import paused
from shoal.agent.volumes.pieces import Receive
from shoal.agent.volumes.staging import StagedCopies
from shoal.agent.volumes.users import plain_volume, refuse_standalone_users, users
from shoal.core.containers.volume import is_anonymous
from shoal.core.data.standby.pooling import is_pooled, pooled_sources
from shoal.core.services.data_sources import has_one_slot, is_folder, is_part_of, is_replaceable, is_shared_filesystem
from shoal.core.services.defaults import is_replicated
from shoal.core.settings.service import ONE_OFF
from shoal.engine.engine import RuncEngine
from shoal.engine.pool_places import LIVE, UNFINISHED
from shoal.engine.volumes.local_volumes import DATA, exchange
from shoal.engine.volumes.pool.pool_file import PoolFile, run
from shoal.engine.volumes.pool.snapshots import PoolSnapshots, stack_of
from shoal.engine.volumes.stamp_files import ATTRIBUTE
from shoal.engine.volumes.transfer.changes import flush, usage_of
from shoal.engine.volumes.transfer.folders import HostFolders, copy_name, place_for_new
from shoal.engine.volumes.transfer.rsync import Passes
from shoal.errors import Conflict, InvalidArgument, ShoalError, Unavailable
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import sync_directory
from shoal.lib.mounts import filesystem_of, read_mountinfo
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.base import Done
from shoal.model.containers.container import Container, RunStatus
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec
from shoal.model.volumes import calls, pool_calls
from shoal.model.volumes.stamps import Damage
from shoal.rpc.relay import NodeEnd

_log = structlog.get_logger(__name__)

# the longest that tasks stay stopped, besides the time that they take to stop
MAX_STILL_SECONDS = 300.0
# Larger data, such as a volume from Docker, would keep its first task waiting. The leader copies it while that runs.
MAX_ADMITTED_BYTES = 256 << 20
_OLD_FOLDER = re.compile(r".*\.old-\d{8}-\d{6}")


def new_sources(task: Task, spec: ServiceSpec, container: Container) -> list[str]:
    """Return the volumes and folders of a created container that belong in the pool."""
    sources = list(pooled_sources(spec, task.service_id, task.slot))
    if is_pooled(spec) and is_replicated(spec) and has_one_slot(spec) and not ONE_OFF.is_set(spec.labels):
        # once the task writes to one of these, it is data
        anonymous = filter(is_anonymous, container.config.mounts)
        sources += [mount.source for mount in anonymous if not is_replaceable(spec, mount.target)]
    return sources


class _Relocation:
    """One directory on its way. `entry` is empty if it leaves the pool."""

    def __init__(self, place: Path, target: Path, entry: str) -> None:
        self.place = place
        self.target = target
        self.entry = entry
        self.passes = Passes(place)


class Pooling:
    """All methods raise ShoalError and OSError. After those, and after a crash, the data is whole at its place."""

    def __init__(self, engine: RuncEngine, parts: NodeParts, staged: StagedCopies) -> None:
        self._engine = engine
        self._parts = parts
        self._staged = staged
        self._places = engine.volumes.pool
        self._file = PoolFile(self._places)
        self._snapshots = PoolSnapshots(self._places)
        self._moving: set[str] = set()
        self._unfinished: set[Path] = set()
        self._admitting = asyncio.Lock()
        self._handed_over: set[str] = set()

    def entries(self) -> dict[str, str]:
        """Return the entry of each volume and folder that is in the pool. Blocking."""
        mounted = self._places.mounted()
        places = {volume.name: volume.mountpoint for volume in self._engine.volumes.local() if not volume.options}
        places |= {folder: folder for folder in self._places.folders() if not _OLD_FOLDER.fullmatch(folder)}
        # only a path with links has to be resolved
        entries = {source: mounted.get(at) or mounted.get(os.path.realpath(at)) for source, at in places.items()}
        return {source: entry for source, entry in entries.items() if entry}

    def stacks(self) -> dict[str, str]:
        """Return the stack of each volume and folder that is in the pool. Blocking."""
        return {source: stack_of(entry) for source, entry in self.entries().items()}

    async def admit(self, sources: Collection[str], stack: str) -> None:
        """Put data that no task has used yet into the pool, so that no restart is needed for that."""
        async with self._admitting:
            pooled, stamps = await in_own_thread(self.entries), await self._parts.stamps.check(sources)
            for source in sources:
                # a stamp outlives its volume, and a new one of that name is another directory
                is_used = source in stamps and stamps[source].damage != Damage.REPLACED
                if source in self._handed_over:
                    # it may have come back from Docker with its stamp
                    self._handed_over.remove(source)
                    is_used = False
                if is_used or is_part_of(source, pooled) or self._running_users((source,)):
                    continue
                try:
                    if not await in_own_thread(self._is_small_directory, source):
                        continue
                    relocating = self._relocating({source: stack}, is_leaving=False)
                    async with relocating as relocations, self._parts.gates.holding((source,)):
                        await self._finish(relocations)
                except (ShoalError, OSError) as error:
                    # the leader tries again, and reports it
                    _log.warning("new data stays outside the pool", source=source, reason=str(error))

    def _is_small_directory(self, source: str) -> bool:
        place = Path(plain_volume(self._engine, source).mountpoint)
        return place.is_dir() and usage_of(place).size_bytes <= MAX_ADMITTED_BYTES

    @contextlib.asynccontextmanager
    async def outside(self, name: str) -> AsyncIterator[None]:
        """Keep a volume that no container uses out of the pool during the block, so that it can be renamed."""
        if name in await in_own_thread(self.entries):
            async with self._relocating({name: ""}, is_leaving=True) as relocations, self._parts.gates.holding((name,)):
                await self._finish(relocations)
        with self._exclusively((name,)):
            yield
        self._handed_over.add(name)

    async def move(self, end: NodeEnd, receive: Receive, call: pool_calls.MoveWithinNode) -> None:
        pooled = await in_own_thread(self.entries)
        due = {source: stack for source, stack in call.stacks.items() if (source in pooled) == call.is_leaving}
        refuse_standalone_users(self._running_users(due))
        async with self._relocating(due, call.is_leaving) as relocations:
            for relocation in relocations.values():
                # the second pass takes what has changed during the first, which may have been long
                flaws = [await relocation.passes.to_directory(relocation.target, is_last=False) for _ in range(2)]
                if not relocation.passes.has_passed:
                    raise ShoalError(f"rsync failed: {flaws[-1]}")
                await in_own_thread(flush, relocation.target)
            # also now, so that no task is restarted in vain
            await in_own_thread(self._refuse_open_files, relocations)
            await end.send(Done())
            if not isinstance(await receive(), pool_calls.FinishWithinNode):
                raise InvalidArgument("a move within a node must be finished on its stream")
            try:
                async with asyncio.timeout(MAX_STILL_SECONDS), self._parts.gates.holding(tuple(due)):
                    await self._stop_users(end, due)
                    await self._finish(relocations)
            except TimeoutError:
                raise Conflict(f"its services would have been away for more than {MAX_STILL_SECONDS:g} s") from None

    async def stage(self, call: pool_calls.StageInPool) -> None:
        for source, stack in call.stacks.items():
            if await in_own_thread(_is_on_shared_storage, source):
                continue
            place = self._staged.of_move(call.move_id) / copy_name(source) / DATA
            if not await asyncio.to_thread(place.is_file) and not self._places.entry_at(place):
                await asyncio.to_thread(place.mkdir, parents=True, exist_ok=True)
                await self.fill(place, place, stack)

    async def fill(self, place: Path, origin: Path, stack: str) -> None:
        """Make a place in the staging area a directory of the pool, with the files of `origin`."""
        is_in_pool = origin.is_relative_to(self._places.mount.resolve())
        size_bytes = 0 if is_in_pool else (await in_own_thread(usage_of, origin)).size_bytes
        async with self._new_entry(place, stack, size_bytes) as relocation:
            # in the pool, the files share their blocks with the snapshot, so that their size doesn't matter
            copy = ("cp", "-aT", "--reflink=auto", "--", origin, relocation.target)
            await uninterrupted(in_own_thread(run, *copy))
            await uninterrupted(in_own_thread(self._switch, relocation))

    async def move_spare_copies_out(self, *, of_volumes: bool) -> None:
        """Move out the earlier data of folders, so that people can delete it; `of_volumes`: and that of volumes."""
        staging_area, mounted = self._staged.staging_area, await in_own_thread(self._places.mounted)
        spare = [Path(folder) for folder in self._places.folders() if _OLD_FOLDER.fullmatch(folder)]
        if of_volumes:
            spare += [path / DATA for path, _ in (*staging_area.old_copies(), *staging_area.replaced_copies())]
        for place in (each.resolve() for each in spare if str(each.resolve()) in mounted):
            async with self._leaving(place) as relocation:
                await relocation.passes.to_directory(relocation.target, is_last=True)
                await uninterrupted(in_own_thread(self._switch, relocation))

    def remove_unfinished(self) -> None:
        """Remove the entries that an earlier daemon was filling. Blocking."""
        for path in self._places.mount.glob(f"{LIVE}/*/*{UNFINISHED}"):
            if path not in self._unfinished:
                remove_tree(path)

    def _running_users(self, sources: Collection[str]) -> list[Container]:
        """Readers count too: they would go on seeing the directory that is about to be deleted."""
        return [each for each in users(self._engine, sources) if each.state.status == RunStatus.RUNNING]

    async def _stop_users(self, end: NodeEnd, sources: Collection[str]) -> None:
        refuse_standalone_users(self._running_users(sources))
        if self._running_users(sources):
            await end.send(calls.StopWanted())
        while running := self._running_users(sources):
            with contextlib.suppress(ShoalError):
                await self._engine.wait(running[0].id)

    @contextlib.asynccontextmanager
    async def _relocating(self, stacks: Mapping[str, str], is_leaving: bool) -> AsyncIterator[dict[str, _Relocation]]:
        async with contextlib.AsyncExitStack() as stack:
            stack.enter_context(self._exclusively(stacks))
            relocations = {}
            for source, stack_name in stacks.items():
                place = await in_own_thread(self._checked_place, source)
                if is_leaving:
                    relocations[source] = await stack.enter_async_context(self._leaving(place))
                else:
                    size_bytes = (await in_own_thread(usage_of, place)).size_bytes
                    relocations[source] = await stack.enter_async_context(
                        self._new_entry(place, stack_name, size_bytes)
                    )
            yield relocations

    @contextlib.contextmanager
    def _exclusively(self, sources: Collection[str]) -> Iterator[None]:
        if not self._moving.isdisjoint(sources):
            raise Unavailable(f"{socket.gethostname()} is moving this data already")
        self._moving.update(sources)
        try:
            yield
        finally:
            self._moving.difference_update(sources)

    def _checked_place(self, source: str) -> Path:
        if is_folder(source):
            HostFolders(self._staged.staging_area).check_replaceable(source)
        place = Path(plain_volume(self._engine, source).mountpoint).resolve()
        self._places.require(place)
        if _is_on_shared_storage(source):
            raise Conflict("it is on shared storage, where other hosts would no longer find its files")
        return place

    @contextlib.asynccontextmanager
    async def _new_entry(self, place: Path, stack: str, size_bytes: int) -> AsyncIterator[_Relocation]:
        await in_own_thread(self._file.grow, size_bytes)
        entry = await in_own_thread(self._snapshots.new_entry, stack)
        unfinished = self._places.mount / f"{entry}{UNFINISHED}"
        self._unfinished.add(unfinished)
        try:
            (unfinished / DATA).mkdir(parents=True)
            yield _Relocation(place, unfinished / DATA, entry)
        finally:
            await uninterrupted(in_own_thread(self._remove_spare, place))
            await uninterrupted(in_own_thread(remove_tree, unfinished))
            self._unfinished.discard(unfinished)

    @contextlib.asynccontextmanager
    async def _leaving(self, place: Path) -> AsyncIterator[_Relocation]:
        size_bytes = (await in_own_thread(usage_of, place)).size_bytes
        self._staged.staging_area.check_space(size_bytes)
        await in_own_thread(self._remove_spare, place)
        place_for_new(place).mkdir()
        try:
            with self._file.promising(size_bytes, await in_own_thread(self._file.space)):
                async with self._staged.sparing_disk(""):
                    yield _Relocation(place, place_for_new(place), "")
        finally:
            await uninterrupted(in_own_thread(self._remove_spare, place))

    def _remove_spare(self, place: Path) -> None:
        """Remove what is beside a place: a copy that wasn't finished, or the data that a copy has replaced."""
        spare = place_for_new(place)
        self._places.delete(spare)
        self._places.delete_below(spare)
        remove_tree(spare)

    async def _finish(self, relocations: Mapping[str, _Relocation]) -> None:
        """Make the last pass and switch, while no task can start."""
        before = self._starts_of_users(relocations)
        places = [relocation.place for relocation in relocations.values()]

        def writers_above() -> list[Container]:
            folders = writable_folders_above(self._engine, places)
            return list({folder.container.id: folder.container for folder in folders}.values())

        async with paused(self._engine, self._parts.clock, writers_above) as check_still:
            await in_own_thread(self._refuse_open_files, relocations)
            for source, relocation in relocations.items():
                await relocation.passes.to_directory(relocation.target, is_last=True)
                if self._running_users(relocations) or self._starts_of_users(relocations) - before:
                    raise Conflict("a container has used the data while it had to be still")
                check_still()
                async with self._parts.stamps.unobserved(source):
                    await uninterrupted(in_own_thread(self._switch_source, source, relocation))

    def _refuse_open_files(self, relocations: Mapping[str, _Relocation]) -> None:
        """The data's own users don't count: they are stopped."""
        places = [relocation.place for relocation in relocations.values()]
        user_ids = {each.id for each in users(self._engine, relocations)}
        folders = writable_folders_above(self._engine, places)
        refuse_open_files([each for each in folders if each.container.id not in user_ids], places)

    def _starts_of_users(self, sources: Collection[str]) -> set[int]:
        return {container.state.started_at_ns for container in users(self._engine, sources)} - {0}

    def _switch_source(self, source: str, relocation: _Relocation) -> None:
        if not is_folder(source):
            self._switch(relocation)
            return
        self._places.note_folder(source)
        # a ledger knows its folder by the inode, which is about to change
        with tempfile.TemporaryDirectory(dir=self._places.root) as carried:
            self._engine.ledgers.pack(source, Path(carried))
            self._switch(relocation)
            self._engine.ledgers.adopt(source, Path(carried))

    def _switch(self, relocation: _Relocation) -> None:
        """Put the copy in the place of the data by one exchange. What was there is then the place's spare."""
        place, spare = relocation.place, place_for_new(relocation.place)
        # the end of the last task may have changed the stamp's mark after the last pass
        with contextlib.suppress(OSError):
            os.setxattr(relocation.target, ATTRIBUTE, os.getxattr(place, ATTRIBUTE))
        flush(relocation.target)
        if relocation.entry:
            self._remove_spare(place)
            relocation.target.parent.rename(self._places.mount / relocation.entry)
            flush(self._places.mount)
            self._places.make_stub(spare, relocation.entry)
        self._places.detach(place)
        try:
            exchange(spare, place)
            sync_directory(place.parent)
        finally:
            self._places.attach(place)


def _is_on_shared_storage(source: str) -> bool:
    return is_folder(source) and is_shared_filesystem(filesystem_of(Path(source).resolve(), read_mountinfo()))
