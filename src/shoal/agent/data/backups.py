"""Makes backups on this node, and fetches snapshots for restores.

Files are copied twice with rsync, the second time while their writers are stopped or paused. restic reads that copy, so
the writers never wait for a repository. Everything that can be checked is checked before they are touched.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import msgspec

from shoal.agent.data.places import Places
from shoal.agent.data.users import plain_volume, refuse_strangers, running_writers, unwritten
from shoal.agent.runner import NodeParts
from shoal.core.backup.dump import dump_arguments
from shoal.core.containers.volume import check_volume
from shoal.engine.copies.changes import usage_of
from shoal.engine.copies.programs import require
from shoal.engine.copies.restic import DUMP_FILE, STATE_FILE, Restic
from shoal.engine.copies.rsync import Passes
from shoal.engine.engine import RuncEngine
from shoal.engine.volumes.local_volumes import DATA, RECORD_FILE
from shoal.errors import Conflict, NotFound, ShoalError
from shoal.lib.disk.trees import remove_tree
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.threads import in_own_thread, uninterrupted, write_in_thread
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL, Container, RunStatus
from shoal.model.containers.streams import ExecConfig
from shoal.model.data import calls
from shoal.model.data.backups import DUMP, FILES, LIVE, PAUSE, Snapshot
from shoal.model.relay import Done
from shoal.rpc.relay import NodeEnd

BACKUP_CALLS = (calls.ListSnapshots, calls.SaveSnapshots, calls.ForgetSnapshots, calls.FetchSnapshot)
# the longest that a backup keeps a service from working, besides the time that it takes to stop
MAX_STILL_SECONDS = 300.0
# The keeper ends a pause this long after the daemon last put that off.
THAW_SECONDS = 10.0
MAX_DUMP_SECONDS = 6 * 3600.0
MAX_COMPLAINT_BYTES = 500
PROGRESS_PERIOD_SECONDS = 0.5
EXIT_PERIOD_SECONDS = 0.02


class NodeBackups:
    """Serves one request. `private` is a directory in memory that only root can read."""

    def __init__(self, engine: RuncEngine, parts: NodeParts, places: Places, private: Path) -> None:
        self._engine = engine
        self._parts = parts
        self._places = places
        self._private = private

    async def handle(
        self,
        end: NodeEnd,
        call: calls.ListSnapshots | calls.SaveSnapshots | calls.ForgetSnapshots | calls.FetchSnapshot,
    ) -> None:
        """Answer the request. Raises ShoalError."""
        try:
            restic = Restic(call.repository, await self._places.scratch(), self._private)
            if isinstance(call, calls.ForgetSnapshots):
                await restic.forget(call.saved, call.swarm_id, call.keep)
                await end.send(Done())
                return
            await restic.open(creates=isinstance(call, calls.SaveSnapshots))
            if isinstance(call, calls.ListSnapshots):
                await end.send(calls.SnapshotsFound(snapshots=await restic.snapshots()))
            elif isinstance(call, calls.SaveSnapshots):
                await end.send(calls.SnapshotsFound(snapshots=await self._save(end, restic, call)))
            else:
                await self._fetch(end, restic, call)
                await end.send(Done())
        except OSError as error:
            raise ShoalError(f"on {socket.gethostname()}: {error}") from None

    async def _fetch(self, end: NodeEnd, restic: Restic, call: calls.FetchSnapshot) -> None:
        check_volume(call.volume, {})
        shelf, directory = self._places.shelf, self._places.of_move(call.move_id) / call.volume
        total_bytes = await restic.size_bytes(call.snapshot_id)
        await in_own_thread(remove_tree, directory)
        shelf.check_space(total_bytes, ", or choose another node")
        directory.mkdir()
        free_bytes = shelf.free_bytes()

        async def report() -> None:
            while True:
                done_bytes = min(max(free_bytes - shelf.free_bytes(), 0), total_bytes)
                await end.send(calls.Transferred(done_bytes=done_bytes, total_bytes=total_bytes))
                await asyncio.sleep(PROGRESS_PERIOD_SECONDS)

        reporting = asyncio.create_task(report())
        try:
            await restic.restore(call.snapshot_id, directory)
        finally:
            await cancel_and_wait(reporting)

    async def _save(self, end: NodeEnd, restic: Restic, call: calls.SaveSnapshots) -> tuple[Snapshot, ...]:
        await restic.unlock()
        kind, names = call.wanted[0].kind, [each.volume for each in call.wanted]
        is_live = kind == FILES and call.consistency == LIVE
        async with self._places.for_backup() as place:
            directories = [place / str(number) for number in range(len(names))]
            for directory in directories:
                (directory / DATA).mkdir(parents=True)
            if is_live:
                directories = [Path(plain_volume(self._engine, name).mountpoint).parent for name in names]
            elif kind == FILES:
                await self._copy(end, call, names, directories)
            elif kind == DUMP:
                await self._dump(call, directories[0] / DATA / DUMP_FILE)
            else:
                await write_in_thread((directories[0] / DATA / STATE_FILE).write_bytes, call.content)
            at_ns = self._parts.clock.now_ns()
            pairs = zip(directories, call.wanted, strict=True)
            saved = [await restic.save(directory, wanted, call.swarm_id, is_live) for directory, wanted in pairs]
        return tuple(replace(each, at_ns=at_ns) for each in saved)

    async def _copy(self, end: NodeEnd, call: calls.SaveSnapshots, names: list[str], directories: list[Path]) -> None:
        """Fill the directories with the volumes' files as of one moment."""
        require("rsync")
        volumes = [plain_volume(self._engine, name) for name in names]
        if call.consistency != PAUSE:
            refuse_strangers(running_writers(self._engine, names))
        sizes = [(await in_own_thread(usage_of, Path(each.mountpoint))).size_bytes for each in volumes]
        self._places.shelf.check_space(sum(sizes), ", or back up a dump")
        copies = [(Passes(Path(each.mountpoint)), path / DATA) for each, path in zip(volumes, directories, strict=True)]
        for volume, directory in zip(volumes, directories, strict=True):
            (directory / RECORD_FILE).write_bytes(msgspec.json.encode(volume))
        for passes, target in copies:
            # the second pass takes what has changed during the first, which may have been long
            flaws = [await passes.to_directory(target, is_last=False) for _ in range(2)]
            if not passes.has_passed:
                raise ShoalError(f"rsync failed: {flaws[-1]}")
        still = self._paused(names) if call.consistency == PAUSE else self._stopped(end, names)
        try:
            async with asyncio.timeout(call.stop_seconds + MAX_STILL_SECONDS), still:
                for passes, target in copies:
                    await passes.to_directory(target, is_last=True)
        except TimeoutError:
            raise Conflict(
                f"the service would have been away for more than {MAX_STILL_SECONDS:g} s, and goes on: "
                "back up a dump instead of the files"
            ) from None

    @contextlib.asynccontextmanager
    async def _stopped(self, end: NodeEnd, names: Sequence[str]) -> AsyncIterator[None]:
        async with self._parts.gates.holding(names):
            if running_writers(self._engine, names):
                await end.send(calls.StopWanted())
            while writers := running_writers(self._engine, names):
                with contextlib.suppress(NotFound):
                    await self._engine.wait(writers[0].id)
            with unwritten(self._engine, names):
                yield

    @contextlib.asynccontextmanager
    async def _paused(self, names: Sequence[str]) -> AsyncIterator[None]:
        deadlines = self._engine.deadlines

        async def put_off(container: Container) -> None:
            await deadlines.thaw_at(container.id, self._parts.clock.boot_seconds() + THAW_SECONDS)

        async def keep_putting_off(container: Container) -> None:
            while True:
                await asyncio.sleep(THAW_SECONDS / 4)
                await put_off(container)

        async with contextlib.AsyncExitStack() as stack:
            await stack.enter_async_context(self._parts.gates.holding(names))
            # one that a user has paused stays so
            for container in (each for each in running_writers(self._engine, names) if not each.state.paused):
                await put_off(container)
                stack.push_async_callback(lambda each: uninterrupted(self._resume(each)), container)
                stack.push_async_callback(cancel_and_wait, asyncio.create_task(keep_putting_off(container)))
                await uninterrupted(self._engine.changes.pause(container.id))
            paused = {each.id for each in running_writers(self._engine, names)}
            yield
            writers = {each.id for each in running_writers(self._engine, names)}
            if writers != paused or not all(map(deadlines.is_frozen, writers)):
                raise Conflict("a container has gone on while its volume had to be still")

    async def _resume(self, container: Container) -> None:
        with contextlib.suppress(Conflict, NotFound):
            await self._engine.changes.unpause(container.id)
        await self._engine.deadlines.thaw_at(container.id, None)

    async def _dump(self, call: calls.SaveSnapshots, path: Path) -> None:
        """Write the output of the command to a file; only its exit code tells whether that is complete."""
        running = (each for each in self._engine.list() if each.state.status == RunStatus.RUNNING)
        container = next((each for each in running if each.config.labels.get(TASK_ID_LABEL) == call.task_id), None)
        if container is None:
            raise Conflict("the task in which the dump is made isn't running")
        execs, complaint = self._engine.execs, b""
        config = ExecConfig(arguments=dump_arguments(call.command), attach_stdout=True, attach_stderr=True)
        record = await execs.create(container.id, config)
        stream = await execs.start(record.id)
        assert stream is not None, "it isn't detached"
        try:
            async with asyncio.timeout(MAX_DUMP_SECONDS):
                with path.open("wb") as file:
                    while (piece := await stream.read()) is not None:
                        if piece.stream == "stderr":
                            complaint = (complaint + piece.data)[-MAX_COMPLAINT_BYTES:]
                            continue
                        self._places.shelf.check_space(len(piece.data), " for the dump")
                        await write_in_thread(file.write, piece.data)
                while (record := execs.get(record.id)).running:  # noqa: ASYNC110 - its exit follows its output at once
                    await asyncio.sleep(EXIT_PERIOD_SECONDS)
        except TimeoutError:
            raise Conflict(f"the dump command has not ended within {MAX_DUMP_SECONDS / 3600:g} hours") from None
        finally:
            await stream.close()
        message = " ".join(complaint.decode(errors="replace").split()) or "it gave no reason"
        if record.exit_code != 0:
            raise Conflict(f"the dump command exited with code {record.exit_code}: {message}")
        if not path.stat().st_size:
            raise Conflict("the dump command printed nothing: it must write the dump to its standard output")
