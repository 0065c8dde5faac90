"""A node as the source or the target of a move."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from functools import partial
from pathlib import Path

from shoal.agent.node_parts import NodeParts
from shoal.agent.volumes.pieces import Receive, carry
from shoal.agent.volumes.staging import StagedCopies
from shoal.agent.volumes.switch import VolumeSwitch
from shoal.agent.volumes.users import folder_of, plain_volume, refuse_standalone_users, users, without_writers
from shoal.core.services.data_sources import is_folder, is_part_of, reported_volumes
from shoal.core.tasks.data_texts import removal_advice
from shoal.engine.engine import RuncEngine
from shoal.engine.project_files.carried_ledgers import LEDGERS
from shoal.engine.volumes.local_volumes import DATA
from shoal.engine.volumes.transfer import rsync
from shoal.engine.volumes.transfer.changes import flush, usage_of
from shoal.engine.volumes.transfer.folders import HostFolders, copy_name
from shoal.engine.volumes.transfer.programs import require
from shoal.errors import Conflict, NotFound, ShoalError
from shoal.lib.locks import NamedLocks
from shoal.lib.threads import in_own_thread, uninterrupted
from shoal.model.base import Done
from shoal.model.volumes import calls
from shoal.rpc.relay import NodeEnd

OUTDATED_USER_GRACE_SECONDS = 2.0


class NodeMoves:
    """Serves the requests of moves. What it knows about their passes ends with the daemon, like their copies."""

    def __init__(self, engine: RuncEngine, parts: NodeParts) -> None:
        self._engine = engine
        self._parts = parts
        self.places = StagedCopies(engine.volumes.copies_root, engine.volumes.pool, parts.clock)
        self._folders = HostFolders(self.places.staging_area)
        self._switch = VolumeSwitch(engine, parts, self.places)
        # by volume, with the id of the copy that they fill
        self._passes: dict[str, tuple[str, rsync.Passes | rsync.FilePasses]] = {}
        # by move and volume: whether a copy has hard links, until more of it arrives
        self._has_links: dict[str, dict[str, bool]] = {}
        # a request of the last leader may still be ending
        self._locks = NamedLocks()

    async def handle(self, end: NodeEnd, receive: Receive, call: calls.DataCall) -> None:
        """Answer a request. Raises ShoalError."""
        try:
            async with self._lock_for(call):
                response = await self._handle_call(end, receive, call)
        except OSError as error:
            raise ShoalError(f"on {socket.gethostname()}: {error}") from None
        await end.send(response or Done())

    def _lock_for(self, call: calls.DataCall) -> contextlib.AbstractAsyncContextManager[object]:
        """The steps of one move run one after the other, and so do the passes over one volume."""
        match call:
            case calls.CheckTarget() | calls.SealCopy() | calls.ReceiveCopy() if call.move_id:
                return self._locks[call.move_id]
            case calls.AdoptCopies() | calls.DiscardCopies():
                return self._locks[call.move_id]
            case calls.SendCopy():
                return self._locks[call.volume]
        return contextlib.nullcontext()

    async def _handle_call(self, end: NodeEnd, receive: Receive, call: calls.DataCall) -> calls.DataResponse | None:
        match call:
            case calls.SurveyVolumes():
                return await in_own_thread(self._survey, call)
            case calls.SurveyFolders():
                return await in_own_thread(self._folders.survey, call.paths, call.with_sizes, call.allows_files)
            case calls.MarkFolders():
                await _mark_folders(end, receive, call)
            case calls.CheckSource():
                return await self._check_source(call)
            case calls.CheckTarget():
                await self._check_target(call)
            case calls.SealCopy():
                return await self._seal(call)
            case calls.SendCopy():
                return await self._send(end, receive, call)
            case calls.ReceiveCopy():
                await self._receive(end, receive, call)
            case calls.AdoptCopies():
                self._has_links.pop(call.move_id, None)
                await uninterrupted(self._switch.adopt(call))
            case calls.DiscardCopies():
                self._has_links.pop(call.move_id, None)
                await uninterrupted(self._switch.discard(call))
            case _:
                return await self._handle_removal(call)
        return None

    async def _handle_removal(self, call: calls.DataCall) -> calls.DataResponse | None:
        match call:
            case calls.RemoveVolumes():
                await self._remove(call.volumes)
            case calls.RemoveCopies():
                return calls.CopiesRemoved(
                    count=await in_own_thread(
                        self.places.staging_area.remove_copies, call.volumes, call.spared_times_ns
                    )
                )
            case calls.RemoveOutdated():
                await uninterrupted(self._remove_outdated(call))
            case calls.RetireVolumes():
                await uninterrupted(self._switch.retire(call.volumes))
                self._passes = {name: each for name, each in self._passes.items() if name not in call.volumes}
        return None

    async def _remove(self, names: tuple[str, ...]) -> None:
        refuse_standalone_users(users(self._engine, names))
        # the node may not have heard yet that their tasks are gone
        for container in users(self._engine, names):
            with contextlib.suppress(NotFound):
                await self._engine.remove(container.id)
        for name in names:
            with contextlib.suppress(NotFound):
                await self._engine.volumes.remove(name)

    async def _remove_outdated(self, call: calls.RemoveOutdated) -> None:
        in_use = [each for each in users(self._engine, call.in_place) if each.state.pid]
        if in_use:
            raise Conflict(f"container {in_use[0].config.name} uses it")
        await self._remove(tuple(name for name in call.in_place if not is_folder(name)))
        for source in call.sources:
            if is_folder(source):
                places = [self._folders.old_place(source, call.set_aside_at_ns)]
                places += [Path(source)] if source in call.in_place else []
                for place in places:
                    await in_own_thread(self._folders.remove_outdated, place)
            else:
                await in_own_thread(self.places.staging_area.remove_replaced, source, call.set_aside_at_ns)

    def _survey(self, call: calls.SurveyVolumes) -> calls.VolumesFound:
        local = self._engine.volumes.local()
        found = [
            calls.FoundVolume(name=each.name, size_bytes=0 if each.options else _size_bytes(Path(each.mountpoint)))
            for each in local
            if reported_volumes([each]) or each.name in call.anonymous
        ]
        found += [
            calls.FoundVolume(name=path.name, size_bytes=_size_bytes(path / DATA), kept_until_ns=kept_until_ns)
            for path, kept_until_ns in self.places.staging_area.old_copies()
        ]
        replaced = [
            calls.ReplacedCopy(name=path.name, size_bytes=_size_bytes(path / DATA), replaced_at_ns=at_ns)
            for path, at_ns in self.places.staging_area.replaced_copies()
        ]
        return calls.VolumesFound(volumes=tuple(found), replaced=tuple(replaced))

    async def _check_source(self, call: calls.CheckSource) -> calls.Measured:
        require("rsync")
        for path in filter(is_folder, call.volumes):
            await in_own_thread(partial(self._folders.check_replaceable, path, allows_files=True))
        volumes = [plain_volume(self._engine, name) for name in call.volumes]
        refuse_standalone_users(users(self._engine, call.volumes))
        sizes = [(await in_own_thread(usage_of, Path(each.mountpoint))).size_bytes for each in volumes]
        return calls.Measured(size_bytes=sum(sizes), labels={each.name: each.labels for each in volumes})

    async def _check_target(self, call: calls.CheckTarget) -> None:
        if not call.is_import and not call.is_from_pool:
            require("restic" if call.is_restore else "rsync")
        for name in {each.name for each in self._engine.volumes.local()}.intersection(call.volumes):
            if not call.is_restore and name not in call.outdated:
                raise Conflict(f"{socket.gethostname()} has a volume {name} already: {removal_advice(name)}")
            if folder := folder_of(self._engine, name):
                await in_own_thread(self._folders.check_replaceable, folder)
            else:
                plain_volume(self._engine, name)
            await self._check_users(call, name)
        for path in filter(is_folder, call.volumes):
            must_be_empty = not call.is_restore and path not in call.outdated
            check = partial(
                self._folders.check_replaceable, must_be_empty=must_be_empty, allows_files=not call.is_import
            )
            await in_own_thread(check, path)
            await self._check_users(call, path)
        for revision in call.revisions:
            await self._parts.images.find(revision)
            container = revision.spec.task_template.container_spec
            for mount in container.mounts if container is not None else ():
                is_bind = mount.type in ("", "bind") and "{{" not in mount.source
                is_made = mount.bind_options is not None and mount.bind_options.create_mountpoint
                is_coming = is_made or is_part_of(mount.source, call.volumes)
                if is_bind and not is_coming and not Path(self._engine.source_on_host(mount.source)).exists():
                    raise Conflict(
                        f"service {revision.spec.name} mounts {mount.source}, which {socket.gethostname()} doesn't "
                        "have: copy it there first"
                    )
        self.places.staging_area.check_space(call.size_bytes, ", or choose another node")

    async def _check_users(self, call: calls.CheckTarget, source: str) -> None:
        """Somebody may be looking for lost writes in outdated data. That must not keep the site down."""
        running = [each for each in users(self._engine, (source,)) if each.state.pid]
        if not call.is_from_pool or source not in call.outdated:
            refuse_standalone_users(running)
        # without a move, the leader only asks whether a failover would work
        elif call.move_id:
            for container in running:
                await self._engine.stop(container.id, OUTDATED_USER_GRACE_SECONDS)

    def _copy_of(self, move_id: str, name: str) -> Path:
        directory = self.places.of_move(move_id) / copy_name(name)
        (directory / DATA).mkdir(parents=True, exist_ok=True)
        return directory

    async def _receive(self, end: NodeEnd, receive: Receive, call: calls.ReceiveCopy) -> None:
        directory = self._copy_of(call.move_id, call.volume)
        self._has_links.get(call.move_id, {}).pop(call.volume, None)
        others = [directory / LEDGERS, directory / rsync.SINGLE_FILE] if is_folder(call.volume) else []
        for each in others:
            each.mkdir(exist_ok=True)
        settings = directory.parent / ".rsyncd.conf"
        async with self.places.sparing_disk(", or choose another node"):
            await rsync.receive(directory / DATA, settings, partial(carry, end, receive), others)

    async def _seal(self, call: calls.SealCopy) -> calls.Receiving:
        if self._switch.has_arrived(call.move_id, call.volume):
            return calls.Receiving(is_adopted=True)
        directory = self._copy_of(call.move_id, call.volume)
        await in_own_thread(flush, directory / DATA)
        has_links = self._has_links.setdefault(call.move_id, {})
        if call.volume not in has_links:
            has_links[call.volume] = (await in_own_thread(usage_of, directory / DATA)).has_links
        return calls.Receiving(
            copy_id=f"{call.move_id}/{directory.parent.name}",
            may_have_links=has_links[call.volume],
        )

    async def _send(self, end: NodeEnd, receive: Receive, call: calls.SendCopy) -> calls.PassEnded:
        source = Path(plain_volume(self._engine, call.volume).mountpoint)
        copy_id, passes = self._passes.get(call.volume, ("", None))
        if passes is None or copy_id != call.copy_id:
            passes = rsync.passes_for(source)
            self._passes[call.volume] = call.copy_id, passes
        if call.is_last and not passes.has_passed:
            # it would have to compare everything while the tasks are stopped
            raise Conflict("the daemon of one of the two nodes was restarted during the move")

        async def connect(channel: rsync.Channel) -> None:
            await end.send(calls.RunWanted())
            await carry(end, receive, channel)

        if not call.is_last:
            return calls.PassEnded(flaw=await passes.through(connect, call.may_have_links, is_last=False))
        # no release may be written to the folder between its files and its ledgers
        async with self._parts.gates.holding([call.volume] if is_folder(call.volume) else []):
            with without_writers(self._engine, (call.volume,)):
                flaw = await passes.through(connect, call.may_have_links, is_last=True)
            ledgers = self._engine.ledgers
            if is_folder(call.volume) and (names := await in_own_thread(ledgers.names_for, call.volume)):
                await rsync.send_files(ledgers.directory, names, LEDGERS, connect)
        return calls.PassEnded(flaw=flaw)


async def _mark_folders(end: NodeEnd, receive: Receive, call: calls.MarkFolders) -> None:
    with contextlib.ExitStack() as marks:
        for mark in (Path(path, call.mark) for path in call.paths):
            # a folder without a mark counts as another one, which the target then refuses to replace
            with contextlib.suppress(OSError):
                await asyncio.to_thread(mark.touch, exist_ok=False)
                marks.callback(mark.unlink, missing_ok=True)
        await end.send(Done())
        await receive()


def _size_bytes(directory: Path) -> int:
    try:
        return usage_of(directory).size_bytes
    except FileNotFoundError:
        return 0
