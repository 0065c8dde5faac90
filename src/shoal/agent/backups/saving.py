"""Makes backups on this node, and opens the repository for restores.

Files are copied twice with rsync, the second time while their writers are stopped or paused. restic reads that copy, so
the writers never wait for a repository. Everything that can be checked is checked before they are touched.
"""

from __future__ import annotations

import contextlib
import socket
from pathlib import Path

from shoal.agent.backups.commands import run_command
from shoal.agent.backups.consistent_copies import ConsistentCopies
from shoal.agent.backups.passwords import add_password, exchange_key_files
from shoal.agent.backups.redis import saved_memory
from shoal.agent.backups.restores import NodeRestores
from shoal.agent.node_parts import NodeParts
from shoal.agent.volumes.progress import ProgressMeter
from shoal.agent.volumes.staging import StagedCopies
from shoal.agent.volumes.users import folder_of, refuse_standalone_users, running_writers, saved_volume
from shoal.engine.backups import DUMP_FILE, STATE_FILE, STATE_KEY_FILE, Restic
from shoal.engine.engine import RuncEngine
from shoal.engine.volumes.local_volumes import DATA
from shoal.engine.volumes.transfer.changes import usage_of
from shoal.engine.volumes.transfer.rsync import passes_for
from shoal.errors import Conflict, ShoalError
from shoal.lib.threads import in_own_thread, write_in_thread
from shoal.model.backups import DUMP, FILES, LIVE, STOP, Snapshot
from shoal.model.base import Done, replace
from shoal.model.containers.container import TASK_ID_LABEL, RunStatus
from shoal.model.volumes import calls
from shoal.rpc.relay import NodeEnd

BackupCall = (
    calls.OpenRepository
    | calls.AddPassword
    | calls.ExchangeKeyFiles
    | calls.ListSnapshots
    | calls.SaveSnapshots
    | calls.ForgetSnapshots
    | calls.FetchSnapshot
    | calls.RestorePath
    | calls.LoadDump
    | calls.RehearseRestore
)
MAX_DUMP_SILENCE_SECONDS = 3600.0


class NodeBackups:
    """Serves one request. `private` is a directory in memory that only root can read."""

    def __init__(self, engine: RuncEngine, parts: NodeParts, places: StagedCopies, private: Path) -> None:
        self._engine = engine
        self._parts = parts
        self._places = places
        self._private = private
        self._meter = ProgressMeter()
        self._copies = ConsistentCopies(engine, parts, self._meter)

    async def handle(self, end: NodeEnd, call: BackupCall) -> None:
        """Answer the request. Raises ShoalError."""
        self._meter.begin("opening the repository")
        try:
            async with self._reporting(end, call):
                response = await self._answer(end, call)
        except OSError as error:
            raise ShoalError(f"on {socket.gethostname()}: {error}") from None
        await end.send(response or Done())

    def _reporting(self, end: NodeEnd, call: BackupCall) -> contextlib.AbstractAsyncContextManager[None]:
        """Report the progress in the form that the leader expects."""
        if isinstance(call, calls.FetchSnapshot):
            return self._meter.reported(
                end, lambda now: calls.Transferred(done_bytes=now.done_bytes, total_bytes=now.total_bytes)
            )
        if isinstance(call, calls.LoadDump | calls.RehearseRestore | calls.SaveSnapshots):
            return self._meter.reported(end, lambda now: calls.Working(progress=now))
        return contextlib.nullcontext()

    async def _answer(self, end: NodeEnd, call: BackupCall) -> calls.DataResponse | None:
        if isinstance(call, calls.ExchangeKeyFiles):
            return calls.KeyFiles(files=await in_own_thread(exchange_key_files, Path(call.directory), call.added))
        if isinstance(call, calls.AddPassword):
            return await add_password(call, self._places, self._private)
        restic = Restic(call.repository, await self._places.scratch(), self._private)
        restores = NodeRestores(self._engine, self._parts, self._places, restic, self._meter)
        if not isinstance(call, calls.OpenRepository | calls.SaveSnapshots | calls.ForgetSnapshots):
            await restic.open()
        match call:
            case calls.OpenRepository():
                return calls.RepositoryOpened(id=await restic.open(call.creates), password=restic.password)
            case calls.SaveSnapshots():
                return await self._save(end, restic, call)
            case calls.ListSnapshots():
                return calls.SnapshotsFound(snapshots=await restic.snapshots())
            case calls.RestorePath():
                return await restores.restore_path(call)
            case calls.LoadDump():
                return await restores.load(call)
            case calls.RehearseRestore():
                return await restores.rehearse(call)
            case calls.ForgetSnapshots():
                await restic.forget(call.saved, call.swarm_id, call.keep, call.former_names)
            case calls.FetchSnapshot():
                await restores.fetch(call)
        return None

    async def _save(self, end: NodeEnd, restic: Restic, call: calls.SaveSnapshots) -> calls.SnapshotsFound:
        await restic.unlock()
        kind, names = call.wanted[0].kind, [each.volume for each in call.wanted]
        await self._parts.stamps.refuse_damaged(set(names).difference(call.unchecked))
        is_live = kind == FILES and call.consistency == LIVE
        async with contextlib.AsyncExitStack() as space, self._places.for_backup() as place:
            directories = [place / str(number) for number in range(len(names))]
            for directory in directories:
                (directory / DATA).mkdir(parents=True)
            warning = ""
            pool = self._parts.pool if kind == FILES else None
            if kind == FILES and call.consistency != STOP:
                warning = await space.enter_async_context(saved_memory(self._engine, names))
            if pool is not None and await pool.has_together(names):
                async with contextlib.AsyncExitStack() as stop:
                    # a snapshot replaces a pause, but lacks what a program only writes when it stops
                    if call.consistency == STOP:
                        refuse_standalone_users(running_writers(self._engine, names))
                        await stop.enter_async_context(self._copies.without_writes(end, call, names))
                    directories = list(await space.enter_async_context(pool.snapshot_for_backup(names)))
            elif is_live:
                directories = [await self._live(*each) for each in zip(names, directories, strict=True)]
            elif kind == FILES:
                self._meter.begin("looking for disk space")
                size_bytes = await self._copies.size_bytes(names)
                await space.enter_async_context(self._places.reserving(size_bytes, ", or back up a dump"))
                self._meter.begin_filling("copying", self._places.staging_area.free_bytes, size_bytes)
                await self._copies.make(end, call, names, directories)
            elif kind == DUMP:
                await self._dump(call, directories[0] / DATA / DUMP_FILE)
            else:
                await write_in_thread((directories[0] / DATA / STATE_FILE).write_bytes, call.content)
                if not await restic.admits_workers():
                    passphrase = call.repository.password.encode()
                    await write_in_thread((directories[0] / DATA / STATE_KEY_FILE).write_bytes, passphrase)
            at_ns = self._parts.clock.now_ns()
            pairs = zip(directories, call.wanted, strict=True)
            saved = [
                await self._upload(restic, directory, wanted, call.swarm_id, is_live) for directory, wanted in pairs
            ]
        return calls.SnapshotsFound(snapshots=tuple(replace(each, at_ns=at_ns) for each in saved), warning=warning)

    async def _live(self, name: str, spare: Path) -> Path:
        """Return a volume's own directory. A folder doesn't have that form, so it is copied to `spare`."""
        path = Path(saved_volume(self._engine, name).mountpoint)
        if not folder_of(self._engine, name):
            return path.parent
        passes = passes_for(path)
        async with self._places.reserving(await self._copies.size_bytes([name]), ""):
            await in_own_thread(self._engine.ledgers.pack, folder_of(self._engine, name), spare)
            flaws = [await passes.to_directory(spare / DATA, is_last=False) for _ in range(2)]
            await in_own_thread(self._engine.ledgers.drop_outdated, spare)
        if not passes.has_passed:
            raise ShoalError(f"rsync failed: {flaws[-1]}")
        return spare

    async def _upload(
        self, restic: Restic, directory: Path, wanted: Snapshot, swarm_id: str, is_live: bool
    ) -> Snapshot:
        total_bytes = (await in_own_thread(usage_of, directory / DATA)).size_bytes

        def show(share: float) -> None:
            self._meter.begin("uploading", lambda: round(share * total_bytes), total_bytes)

        show(0.0)
        return await restic.save(directory, wanted, swarm_id, is_live, show)

    async def _dump(self, call: calls.SaveSnapshots, path: Path) -> None:
        """Write the output of the command to a file; only its exit code tells whether that is complete."""
        running = (each for each in self._engine.list() if each.state.status == RunStatus.RUNNING)
        container = next((each for each in running if each.config.labels.get(TASK_ID_LABEL) == call.task_id), None)
        if container is None:
            raise Conflict("the task in which the dump is made isn't running")
        with path.open("wb") as file:

            async def write(data: bytes) -> None:
                self._places.staging_area.check_space(len(data), " for the dump")
                await write_in_thread(file.write, data)

            self._meter.begin("running the dump command", lambda: 0 if file.closed else file.tell())
            await run_command(
                self._engine,
                container.id,
                "dump",
                call.command,
                on_output=write,
                max_silence_seconds=MAX_DUMP_SILENCE_SECONDS,
            )
        if not path.stat().st_size:
            raise Conflict("the dump command printed nothing: it must write the dump to its standard output")
