"""The volumes of a simulated host, which have rows.

The leader's side of moves, backups and leases is the real one, and so are the node's gates. rsync, restic and the disk
are lists.
"""

from __future__ import annotations

import asyncio
import json
from typing import Any

from shoal.agent.agent import Agent
from shoal.agent.data_requests import handle_leases
from shoal.agent.monitoring import LeaderLink
from shoal.agent.streams.handlers import handler_table
from shoal.agent.volumes.pieces import Receive
from shoal.core.containers.volume import data_of
from shoal.core.services.data_sources import is_folder
from shoal.errors import Conflict, NotFound, Unavailable
from shoal.model.backups import STOP, Snapshot
from shoal.model.base import Done, replace
from shoal.model.containers.volume import VolumeRequest
from shoal.model.volumes import calls
from shoal.model.volumes.pool_calls import PoolCall
from shoal.rpc.relay import NodeEnd
from tests.sim.cluster.engine import Run
from tests.sim.cluster.host import Host
from tests.sim.cluster.light.pieces import exchange
from tests.sim.cluster.light.pool import Pool, PoolDisk

ERROR_SHARE = 0.03


class Repository(list[tuple[Snapshot, list[int]]]):
    """The backups of all hosts, each with its rows."""

    def rows_of(self, snapshot_id: str) -> list[int]:
        return next(list(rows) for snapshot, rows in self if snapshot.id == snapshot_id)


class Volumes:
    """`rows`: of each volume. `origins`: the move that has brought it."""

    def __init__(self, host: Host, daemon_type: type[Daemon] | None = None) -> None:
        self._host, self._daemon_type = host, daemon_type or Daemon
        self.rows: dict[str, list[int]] = {}
        self.origins: dict[str, str] = {}
        self.pool = PoolDisk()
        stamps = self.stamps = host.engine.volumes.stamps
        stamps.daemon_id = host.name
        stamps.exists = lambda name: name in host.engine.volumes._records or name in self.rows
        stamps.has_files = lambda name: bool(self.rows.get(name))
        host.engine.volumes.move_files = self._move_rows

    def _move_rows(self, former_name: str, name: str) -> None:
        self.rows[name] = [*self.rows.get(name, ()), *self.rows.pop(former_name, ())]

    def writers(self, volume: str) -> list[Run]:
        return [run for run in self._host.engine.runs.values() if volume in data_of(run.config, written=True)]

    def lose(self, *names: str) -> None:
        for name in names:
            for table in (
                self._host.engine.volumes._records,
                self.rows,
                self.origins,
                self.stamps.marks,
                self.pool.stacks,
            ):
                table.pop(name, None)

    def equip(self, agent: Agent, _link: LeaderLink) -> None:
        agent._streams._handlers = handler_table(handle_data=self._daemon_type(self._host, agent).handle)


class Daemon:
    """What ends with the daemon: the unfinished copies, and which of them it has filled."""

    def __init__(self, host: Any, agent: Agent) -> None:
        self._host, self._world, self._agent = host, host._world, agent
        self._parts = agent._worker._parts
        self._copies: dict[str, dict[str, list[int]]] = {}
        self._filled: set[str] = set()
        self._pool = Pool(host, self, self._parts)

    async def handle(self, end: NodeEnd, receive: Receive, call: calls.DataCall) -> None:
        if isinstance(call, calls.OfferLeases):
            await handle_leases(self._parts, end, receive, self._pool.grant)
            return
        if isinstance(call, calls.LookAtData):
            await end.send(await self._parts.stamps.sight(call))
            return
        if isinstance(call, PoolCall):
            await self._pool.handle(end, receive, call)
            return
        await self._work(0.3)
        may_fail = not isinstance(call, calls.DiscardCopies | calls.RetireVolumes)
        if may_fail and self._world.has_errors and self._host.chance.random() < ERROR_SHARE:
            # as in `VolumeSwitch`, which refuses only if the data is as it was
            is_adopted = isinstance(call, calls.AdoptCopies) and call.move_id in self._host.volumes.origins.values()
            raise (Unavailable if is_adopted else Conflict)("the disk has failed")
        answer = await getattr(self, f"_{call.__struct_config__.tag.replace('-', '_')}")(call, end, receive)
        await end.send(answer or Done())

    async def _work(self, max_seconds: float) -> None:
        await asyncio.sleep(self._host.chance.random() * max_seconds)

    def _has(self, volume: str) -> bool:
        return volume in self._host.engine.volumes._records

    def _refuse_writers(self, volume: str) -> None:
        if self._host.volumes.writers(volume):
            raise Conflict(f"a container is writing to {volume}")

    async def _check_source(self, _call: calls.CheckSource, *_: object) -> calls.Measured:
        return calls.Measured(size_bytes=1)

    async def _apply_files(self, *_: object) -> None:
        pass

    async def _check_target(self, _call: calls.CheckTarget, *_: object) -> None:
        pass

    async def _seal_copy(self, call: calls.SealCopy, *_: object) -> calls.Receiving:
        if self._host.volumes.origins.get(call.volume) == call.move_id:
            return calls.Receiving(is_adopted=True)
        self._copies.setdefault(call.move_id, {}).setdefault(call.volume, [])
        return calls.Receiving(copy_id=f"{call.move_id} {self._host.lives}")

    async def _send_copy(self, call: calls.SendCopy, end: NodeEnd, receive: Receive) -> calls.PassEnded:
        if call.is_last and f"{call.copy_id} {call.volume}" not in self._filled:
            raise Conflict("a daemon was restarted")
        if not self._has(call.volume):
            raise NotFound(call.volume)
        # no check for writers: the leader alone must see to it that there are none
        rows = list(self._host.volumes.rows.get(call.volume, ()))
        await end.send(calls.RunWanted())
        await self._work(2.0)
        await exchange(end, receive, json.dumps(rows).encode())
        self._filled.add(f"{call.copy_id} {call.volume}")
        return calls.PassEnded()

    async def _receive_copy(self, call: calls.ReceiveCopy, end: NodeEnd, receive: Receive) -> None:
        self._copies.setdefault(call.move_id, {})[call.volume] = json.loads(await exchange(end, receive, b"sums"))

    async def _adopt_copies(self, call: calls.AdoptCopies, *_: object) -> None:
        async with self._parts.gates.replacing(call.volumes):
            await self._replace_with(call)
            self._pool.adopt(call)
        await self._parts.stamps.note_arrival(call.volumes)

    async def _replace_with(self, call: calls.AdoptCopies) -> None:
        host = self._host
        for name in (
            each for each in call.volumes if not (self._has(each) and host.volumes.origins.get(each) == call.move_id)
        ):
            if call.move_id not in self._copies or (
                self._has(name) and not call.replaces and name not in call.outdated
            ):
                raise Conflict("the copy is gone, or its name is taken")
            self._refuse_writers(name)
            if name in call.outdated:
                at_ns = call.outdated[name] or host.clock.now_ns()
                host.volumes.pool.set_aside[name, at_ns] = host.volumes.rows.get(name, [])
            if not is_folder(name):
                await host.engine.volumes.create(VolumeRequest(name=name))
            host.volumes.rows[name], host.volumes.origins[name] = self._copies[call.move_id][name], call.move_id
            self._agent.report_description()
        self._copies.pop(call.move_id, None)

    async def _discard_copies(self, call: calls.DiscardCopies, *_: object) -> None:
        self._copies.pop(call.move_id, None)
        adopted = tuple(name for name in call.adopted if self._host.volumes.origins.get(name) == call.move_id)
        await self._retire_volumes(calls.RetireVolumes(volumes=adopted))

    async def _retire_volumes(self, call: calls.RetireVolumes, *_: object) -> None:
        for name in filter(self._has, call.volumes):
            self._refuse_writers(name)
            await self.remove(name)

    async def _survey_volumes(self, _call: calls.SurveyVolumes, *_: object) -> calls.VolumesFound:
        names = self._host.engine.volumes._records
        return calls.VolumesFound(volumes=tuple(calls.FoundVolume(name=name, size_bytes=1) for name in names))

    async def _remove_volumes(self, call: calls.RemoveVolumes, *_: object) -> None:
        await self._retire_volumes(calls.RetireVolumes(volumes=call.volumes))

    async def _remove_copies(self, call: calls.RemoveCopies, *_: object) -> calls.CopiesRemoved:
        set_aside = self._host.volumes.pool.set_aside
        due = [(name, at_ns) for name, at_ns in set_aside if name in call.volumes and at_ns not in call.spared_times_ns]
        return calls.CopiesRemoved(count=len([set_aside.pop(key) for key in due]))

    async def _remove_outdated(self, call: calls.RemoveOutdated, *_: object) -> None:
        await self._retire_volumes(calls.RetireVolumes(volumes=call.in_place))
        for name in call.sources:
            self._host.volumes.pool.set_aside.pop((name, call.set_aside_at_ns), None)

    async def remove(self, name: str) -> None:
        await self._host.engine.volumes.remove(name)
        self._host.volumes.lose(name)
        self._agent.report_description()

    async def _open_repository(self, call: calls.OpenRepository, *_: object) -> calls.RepositoryOpened:
        return calls.RepositoryOpened(id="1", password=call.repository.password)

    async def _add_password(self, *_: object) -> calls.KeyFiles:
        return calls.KeyFiles()

    _exchange_key_files = _add_password

    async def _rehearse_restore(self, call: calls.RehearseRestore, *_: object) -> calls.Rehearsed:
        return calls.Rehearsed(outcome="it starts")

    async def _save_snapshots(self, call: calls.SaveSnapshots, end: NodeEnd, _receive: Receive) -> calls.SnapshotsFound:
        host, names = self._host, [each.volume for each in call.wanted]
        if not all(map(self._has, names)):
            raise NotFound(f"{host.name} lacks one of {names}")
        if call.consistency == STOP:
            rows = await self._copy_while_stopped(call, end, names)
        else:
            rows = {name: list(host.volumes.rows.get(name, ())) for name in names}
        await self._work(3.0)
        saved = tuple(replace(each, id=host.ids.new(), at_ns=host.clock.now_ns()) for each in call.wanted)
        self._world.repository += [(each, rows[each.volume]) for each in saved]
        return calls.SnapshotsFound(snapshots=saved)

    async def _copy_while_stopped(self, call: calls.SaveSnapshots, end: NodeEnd, names: list[str]) -> dict[str, list]:
        host = self._host
        async with self._parts.gates.holding(names):
            await end.send(calls.StopWanted())
            try:
                async with asyncio.timeout(call.stop_seconds + 20):
                    while writers := [run for name in names for run in host.volumes.writers(name)]:
                        await host.engine.wait(writers[0].container_id)
            except TimeoutError:
                raise Conflict("the tasks have not stopped") from None
            rows = {name: list(host.volumes.rows.get(name, ())) for name in names}
            await self._work(2.0)
            is_still = all(rows[name] == host.volumes.rows.get(name, []) for name in names)
            self._world.check("backup-is-of-one-moment", is_still, f"{names} are written to on {host.name}")
        return rows

    async def _forget_snapshots(self, _call: calls.ForgetSnapshots, *_: object) -> None:
        pass

    async def _list_snapshots(self, _call: calls.ListSnapshots, *_: object) -> calls.SnapshotsFound:
        return calls.SnapshotsFound(snapshots=tuple(snapshot for snapshot, _ in self._world.repository))

    async def _fetch_snapshot(self, call: calls.FetchSnapshot, *_: object) -> None:
        await self._work(3.0)
        self._copies.setdefault(call.move_id, {})[call.volume] = self._world.repository.rows_of(call.snapshot_id)
