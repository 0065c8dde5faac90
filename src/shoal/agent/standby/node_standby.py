"""Serves the leader's requests about this node's pool, and those of its tasks."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
from collections.abc import AsyncIterator, Callable, Collection, Sequence
from pathlib import Path

import structlog

from shoal.agent.node_parts import NodeParts
from shoal.agent.standby import fence_handover
from shoal.agent.standby.copies import StandbyCopies
from shoal.agent.standby.lease import AskForPromise, LeaseFiles, NodeLease
from shoal.agent.standby.pooling import Pooling, new_sources
from shoal.agent.volumes.pieces import Receive
from shoal.agent.volumes.staging import StagedCopies
from shoal.core.data.standby.pooling import is_pooled
from shoal.core.data.standby.space import growth_bytes, room_to_leave_bytes
from shoal.core.services.stack import stack_label
from shoal.engine.engine import RuncEngine
from shoal.engine.pool_places import LIVE, stub_entry
from shoal.engine.volumes.pool.pool_file import PoolFile, run
from shoal.engine.volumes.pool.snapshots import PoolSnapshots
from shoal.engine.volumes.pool.usage import measure_pool, size_of_trees
from shoal.engine.volumes.pool.watch import giving_way, watch_pool
from shoal.engine.volumes.transfer.staging import SPARE_BYTES
from shoal.errors import Conflict, InvalidArgument, ShoalError
from shoal.language.texts import size_text
from shoal.lib.disk import set_aside
from shoal.lib.disk_space import shortage
from shoal.lib.supervise import cancel_and_wait, log_failure, supervise
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.base import Done
from shoal.model.containers.container import Container
from shoal.model.objects import Task
from shoal.model.specs import ServiceSpec
from shoal.model.volumes import calls, pool_calls
from shoal.model.volumes.standby import LeaseTerms, NodePool
from shoal.rpc.relay import NodeEnd

_log = structlog.get_logger(__name__)


class NodeStandby:
    """Implements `TaskPool`. `private` is a directory in memory that only root can read."""

    def __init__(
        self, engine: RuncEngine, parts: NodeParts, staged: StagedCopies, private: Path, ask: AskForPromise
    ) -> None:
        self._engine = engine
        self._parts = parts
        self._staged = staged
        self._places = engine.volumes.pool
        self._file = PoolFile(self._places)
        self._snapshots = PoolSnapshots(self._places)
        self._pooling = Pooling(engine, parts, staged)
        self._copies = StandbyCopies(engine, parts, staged, self._pooling)
        files = self._lease_files = LeaseFiles(terms=self._places.root / "lease.json", end=private / "pool-lease.json")
        fence_handover.take_over(files.end)
        self._lease = NodeLease(engine, parts.clock, self._pooling.entries, files, ask)
        self._is_wanted = True
        self._tending = asyncio.Lock()
        self._tidying: asyncio.Task[None] | None = None
        self._watching: asyncio.Task[None] | None = None

    async def run(self) -> None:
        try:
            await supervise("lease of the pool", self._lease.run)
        finally:
            if paths := await self._lease.fenced_namespaces():
                with contextlib.suppress(OSError):
                    fence_handover.leave_behind(paths, self._lease_files.end, self._lease.left_seconds())
            await cancel_and_wait(self._tidying, self._watching)

    # -- for tasks and backups

    async def admit(self, task: Task, spec: ServiceSpec, container: Container) -> None:
        if not self._is_wanted or not is_pooled(spec) or not self._places.is_mounted:
            return
        if container.config.fillings:
            await self._engine.create_filled_folders(container.id)
        sources = new_sources(task, spec, container)
        await self._pooling.admit(sources, stack_label(spec))
        if sources:
            await self._make_room_for_task()

    async def _make_room_for_task(self) -> None:
        """Some programs ask how much is free as soon as they start."""
        try:
            if growth_bytes(await in_own_thread(self._file.space)):
                await in_own_thread(self._file.take_share)
        except (ShoalError, OSError) as error:
            _log.warning("the pool can't grow before a task starts", reason=str(error))

    async def await_lease(self, container: Container, waiting: Callable[[], None]) -> None:
        await self._lease.await_lease(container, waiting)

    async def bind_to_lease(self, container: Container) -> None:
        await self._lease.bind(container)

    def has_lost_lease(self, container_id: str) -> bool:
        return self._lease.has_ended(container_id)

    def outside(self, volume: str) -> contextlib.AbstractAsyncContextManager[None]:
        return self._pooling.outside(volume)

    async def has_together(self, sources: Collection[str]) -> bool:
        stacks = await in_own_thread(self._pooling.stacks)
        if not stacks.keys() >= set(sources) or len({stacks[source] for source in sources}) != 1:
            return False
        if set(sources).intersection(await in_own_thread(self._with_subvolumes)):
            return False
        return (await in_own_thread(self._file.space)).has_room_for_snapshot

    @contextlib.asynccontextmanager
    async def snapshot_for_backup(self, sources: Collection[str]) -> AsyncIterator[Sequence[Path]]:
        async with self._copies.for_backup(sources) as directories:
            try:
                async with giving_way(self._file):
                    yield directories
            except Conflict:
                # the tasks can't wait for the next tidying
                await uninterrupted(in_own_thread(self._snapshots.discard, directories[0].parent))
                raise

    def standby_copy(
        self, origin_id: str, stack: str, sources: Collection[str]
    ) -> contextlib.AbstractAsyncContextManager[Sequence[Path]]:
        return self._copies.holding(origin_id, stack, sources)

    async def fill(self, place: Path, origin: Path, stack: str) -> None:
        await self._pooling.fill(place, origin, stack)

    # -- for the leader

    async def handle(self, end: NodeEnd, receive: Receive, call: pool_calls.PoolCall) -> None:
        """Answer a request. Raises ShoalError."""
        try:
            if isinstance(call, pool_calls.SendSnapshot):
                self._require_pool()
                async with giving_way(self._file):
                    await self._copies.send(end, receive, call)
            else:
                await end.send(await self._answer(end, receive, call) or Done())
        except OSError as error:
            raise ShoalError(f"on {socket.gethostname()}: {error}") from None

    async def grant(self, terms: LeaseTerms, requested_at_seconds: float) -> None:
        """Take the leader's renewal of the lease. Raises ShoalError."""
        try:
            await uninterrupted(self._lease.grant(terms, requested_at_seconds))
        except OSError as error:
            raise ShoalError(f"on {socket.gethostname()}: {error}") from None

    async def _answer(self, end: NodeEnd, receive: Receive, call: pool_calls.PoolCall) -> calls.DataResponse | None:
        match call:
            case pool_calls.CheckPool(leaving=groups) if groups is not None:
                await in_own_thread(self._check_room_to_leave, groups)
            case pool_calls.CheckPool():
                await in_own_thread(self._file.check_can_exist)
            case pool_calls.ReadPool():
                return await in_own_thread(self._report)
            case pool_calls.TendPool():
                return await self._tend(call)
            case pool_calls.OfferPoolLease():
                await self._take_lease(end, receive)
            case _:
                self._require_pool()
                await self._work_in_pool(end, receive, call)
        return None

    async def _work_in_pool(self, end: NodeEnd, receive: Receive, call: pool_calls.PoolCall) -> None:
        match call:
            case pool_calls.MoveWithinNode():
                if call.is_leaving and not self._is_wanted:
                    await self._await_deleted_copies()
                await self._pooling.move(end, receive, call)
            case pool_calls.StageInPool():
                await self._pooling.stage(call)
            case pool_calls.ReceiveSnapshot():
                await self._copies.receive(end, receive, call)
            case pool_calls.KeepStandbyCopy():
                await self._copies.keep_copy(call.snapshot)
            case pool_calls.KeepSnapshot():
                await self._copies.keep_before_update(call)
            case pool_calls.KeepAsReplaced():
                await uninterrupted(self._copies.keep_as_replaced(call))
            case pool_calls.CloneSnapshot():
                await self._copies.clone(call)
            case _:
                raise InvalidArgument(f"{type(call).__name__} can't begin a request")

    def _check_room_to_leave(self, groups: Sequence[Sequence[str]]) -> None:
        """One group leaves at a time, and the pool then gives its space back."""
        if not groups and not self._places.is_mounted:
            return
        self._require_pool()
        usage, entries = measure_pool(self._places), self._pooling.entries()
        room_bytes = room_to_leave_bytes(self._file.space(), usage.snapshot_bytes + usage.copy_bytes)
        unknown = [(source,) for source in entries if not any(source in group for group in groups)]
        for group in (*groups, *unknown):
            size_bytes = size_of_trees(self._places.mount / entries[source] for source in group if source in entries)
            if size_bytes + SPARE_BYTES > room_bytes:
                raise Conflict(
                    f"{', '.join(group)} can't leave the pool of {socket.gethostname()}: that needs "
                    f"{size_text(size_bytes + SPARE_BYTES)}, and {self._places.data_root} would have "
                    f"{size_text(room_bytes)} without the standby copies: free some space there"
                )

    async def _await_deleted_copies(self) -> None:
        """`_check_room_to_leave` has counted on their space."""
        if self._tidying is not None:
            await asyncio.wait({self._tidying})
        await in_own_thread(self._snapshots.reclaim)

    def _require_pool(self) -> None:
        if not self._places.is_mounted:
            raise ShoalError(f"the pool of {socket.gethostname()} isn't mounted: see shoal status")

    async def _take_lease(self, end: NodeEnd, receive: Receive) -> None:
        requested_at_seconds = self._parts.clock.boot_seconds()
        await end.send(Done())
        granted = await receive()
        if not isinstance(granted, pool_calls.GrantPoolLease):
            raise InvalidArgument("an offer of a lease must be followed by the lease")
        await self.grant(granted.terms, requested_at_seconds)

    async def _tend(self, call: pool_calls.TendPool) -> pool_calls.PoolFound:
        async with self._tending:
            self._is_wanted = call.is_wanted
            try:
                await self._open_pool(call)
            except (ShoalError, OSError) as error:
                return await self._report_failure(call, error)
            if self._places.exists and (self._tidying is None or self._tidying.done()):
                self._tidying = asyncio.create_task(self._tidy(call), name="tidying the pool")
            try:
                return await in_own_thread(self._report)
            except OSError as error:
                # any other error may be that of a snapshot which has just gone
                if error.errno != errno.EIO:
                    raise
                return await self._report_failure(call, error)

    async def _open_pool(self, call: pool_calls.TendPool) -> None:
        await in_own_thread(self._refuse_dead_pool, call.needed)
        if call.is_wanted and not self._places.exists:
            await uninterrupted(in_own_thread(self._file.create))
            await self._watch_new_pool()
        elif not self._places.is_mounted:
            await uninterrupted(in_own_thread(self._file.open))

    async def _report_failure(self, call: pool_calls.TendPool, error: Exception) -> pool_calls.PoolFound:
        is_dead = bool(call.needed) and not await in_own_thread(self._lacks_space)
        pool = NodePool(error=str(error), is_dead=is_dead)
        return pool_calls.PoolFound(pool=pool, has_lease=bool(self._lease.terms.duration_ns))

    def _refuse_dead_pool(self, needed: Collection[str]) -> None:
        """No new pool hides the loss of one while services wait for its data. Blocking."""
        places = self._places
        # each turns read-only once it has failed to write its metadata, and either may be the first
        for place in (places.data_root, places.mount) if places.is_mounted else ():
            if os.statvfs(place).f_flag & os.ST_RDONLY:
                raise Conflict(f"{place} has turned read-only: see the kernel's log, and reboot")
        if places.exists:
            return
        if places.is_mounted:
            raise Conflict(f"its file {places.image} was deleted, and the data ends with the next reboot")
        volumes = {volume.name: volume.mountpoint for volume in self._engine.volumes.local()}
        if any(stub_entry(Path(volumes.get(source, source))) for source in needed):
            raise Conflict(f"its file {places.image} is gone")

    def _lacks_space(self) -> bool:
        with contextlib.suppress(OSError):
            return shortage(str(self._places.data_root)) == errno.ENOSPC
        return False

    async def _watch_new_pool(self) -> None:
        """The daemon's own watch only finds it after seconds, and takes over when this one ends."""
        await cancel_and_wait(self._watching)
        self._watching = asyncio.create_task(watch_pool(self._places), name="watch of the pool")
        self._watching.add_done_callback(log_failure)

    async def _tidy(self, call: pool_calls.TendPool) -> None:
        try:
            await in_own_thread(self._copies.remove_needless, call.standby_keys)
            await in_own_thread(self._pooling.remove_unfinished)
            is_empty = not call.is_wanted and not await in_own_thread(self._pooling.entries)
            await self._pooling.move_spare_copies_out(of_volumes=is_empty)
            async with self._tending:
                if is_empty and not self._is_wanted and not self._lease.terms.duration_ns:
                    await uninterrupted(in_own_thread(self._remove_pool))
        except (ShoalError, OSError) as error:
            _log.warning("cannot tidy the pool", reason=str(error))

    def _remove_pool(self) -> None:
        if self._places.mounted():
            return
        # what has no place any more, as when somebody has renamed a folder's stub, may still be data
        for entry in self._places.mount.glob(f"{LIVE}/*/*"):
            kept = self._places.data_root / set_aside.DIRECTORY / f"pool-{entry.name}"
            kept.mkdir(mode=0o700, parents=True, exist_ok=True)
            (kept / set_aside.NOTE).write_text(f"{entry}: it was in the pool, but at no volume's or folder's place\n")
            run("cp", "-aT", "--", entry, kept / entry.name)
            run("sync", "--file-system", kept)
        self._file.remove()

    def _with_subvolumes(self) -> tuple[str, ...]:
        found = self._snapshots.entries_with_subvolumes()
        entries = self._pooling.entries() if found else {}
        return tuple(sorted(source for source, entry in entries.items() if entry in found))

    def _report(self) -> pool_calls.PoolFound:
        has_lease = bool(self._lease.terms.duration_ns)
        if not self._places.exists:
            return pool_calls.PoolFound(has_lease=has_lease)
        self._require_pool()
        pool = NodePool(
            stacks=self._pooling.stacks(),
            is_short_of_space=self._file.space().is_short,
            with_subvolumes=self._with_subvolumes(),
            replaced=tuple(sorted({path.name for path, _ in self._staged.staging_area.replaced_copies()})),
            unchanged_files=self._engine.ledgers.unchanged_files(),
        )
        return pool_calls.PoolFound(pool=pool, snapshots=self._copies.list(), has_lease=has_lease)
