"""The pool of a simulated host. The leader's side and the lease are the real ones; a snapshot is a copy of the rows."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING, Any

from shoal.agent.standby.lease import LeaseFiles, NodeLease
from shoal.agent.standby.pooling import new_sources
from shoal.agent.volumes.pieces import Receive
from shoal.agent.volumes.users import users
from shoal.core.data.standby.copies import needless_snapshots
from shoal.core.services.data_sources import is_folder
from shoal.core.services.stack import stack_label
from shoal.errors import Conflict, NotFound
from shoal.manager.leases.promises import Promises
from shoal.model.base import Done, replace
from shoal.model.containers.container import RunStatus
from shoal.model.volumes import calls, pool_calls
from shoal.model.volumes.standby import NodePool, PooledSource, PoolSnapshot
from shoal.rpc.relay import NodeEnd
from tests.sim.cluster.light.pieces import exchange

if TYPE_CHECKING:
    from tests.sim.cluster.light.volumes import Daemon

Rows = dict[str, list]


def lease_end_file(host: Any) -> Path:
    """A power cut removes it."""
    return Path(f"{host.name}-lease-end.json")


class PoolDisk:
    """What outlasts a daemon. `stacks`: of the sources in the pool.

    A test says which sources are `single_files` and `unchanged_files`, whether the pool `is_dead`, and whether it
    `lacks_room` for copies. `set_aside`: the rows of outdated volumes, by their names and times.
    """

    def __init__(self) -> None:
        self.exists = self.is_dead = self.lacks_room = False
        self.set_aside: dict[tuple[str, int], list] = {}
        self.stacks: dict[str, str] = {}
        self.single_files: tuple[str, ...] = ()
        self.unchanged_files: tuple[str, ...] = ()
        self.snapshots: dict[str, tuple[PoolSnapshot, Rows]] = {}
        self.daemon: Pool | None = None
        self.replaced: list[tuple[str, list]] = []


class Pool:
    """Answers the leader's requests, and is the `TaskPool` of the node's tasks."""

    def __init__(self, host: Any, daemon: Daemon, parts: Any) -> None:
        self._host, self._daemon, self._parts = host, daemon, parts
        self._disk: PoolDisk = host.volumes.pool
        self._is_wanted = True
        self._arrived: dict[str, Rows] = {}
        # by move: the stacks of the copies that are in the pool
        self._staged: dict[str, dict[str, str]] = {}
        # in the test's directory, and only written with automatic failovers
        files = LeaseFiles(terms=Path(f"{host.name}-lease.json"), end=lease_end_file(host))
        self.lease = NodeLease(host.engine, host.clock, self._stacks, files, self._ask_for_promise)
        self.promises = Promises(host.clock, Path(f"{host.name}-promises.json"))
        self._asking = asyncio.create_task(self.lease.run())
        self._disk.daemon = self
        if self._disk.exists:
            parts.pool = self

    async def _ask_for_promise(self, address: str) -> None:
        world = self._host._world
        other = next(each for each in world.hosts if each.address == address)
        await asyncio.sleep(world.network.delay(self._host.machine, other.machine))
        if not other.is_well or not world.network.carries_both_ways(self._host.machine, other.machine):
            await asyncio.Event().wait()
        await other.volumes.pool.daemon.promises.give(world.judge.store.view, self._host.node_id, other.clock.now_ns())

    async def handle(self, end: NodeEnd, receive: Receive, call: pool_calls.PoolCall) -> None:
        answer = await getattr(self, f"_{call.__struct_config__.tag.replace('-', '_')}")(call, end, receive)
        await end.send(answer or Done())

    async def grant(self, terms: Any, requested_at_seconds: float) -> None:
        try:
            await self.lease.grant(terms, requested_at_seconds)
        except OSError as error:
            raise Conflict(str(error)) from None

    def adopt(self, call: calls.AdoptCopies) -> None:
        for name in call.volumes:
            self._disk.stacks.pop(name, None)
        self._disk.stacks |= self._staged.get(call.move_id, {})

    # -- for tasks

    async def admit(self, task: Any, spec: Any, container: Any) -> None:
        sources = new_sources(task, spec, container) if self._is_wanted else ()
        stamps = await self._parts.stamps.check(sources)
        for source in sources:
            if source not in stamps and source not in (*self._disk.single_files, *self._disk.unchanged_files):
                self._disk.stacks.setdefault(source, stack_label(spec))

    async def await_lease(self, container: Any, waiting: Any) -> None:
        await self.lease.await_lease(container, waiting)

    async def bind_to_lease(self, container: Any) -> None:
        await self.lease.bind(container)

    def has_lost_lease(self, container_id: str) -> bool:
        return self.lease.has_ended(container_id)

    # -- for the leader

    def _stacks(self) -> dict[str, str]:
        # only some simulations give folders any files
        return {name: stack for name, stack in self._disk.stacks.items() if is_folder(name) or self._daemon._has(name)}

    async def _read_promise(self, call: pool_calls.ReadPromise, *_: object) -> pool_calls.PromiseAge:
        return self.promises.last(call.node_id)

    def _require_life(self) -> None:
        if self._disk.is_dead:
            raise Conflict(f"the pool of {self._host.name} is read-only")

    async def _check_pool(self, *_: object) -> None:
        pass

    async def _read_pool(self, *_: object) -> pool_calls.PoolFound:
        if not self._disk.exists:
            return pool_calls.PoolFound()
        replaced = tuple(sorted({name for name, _ in self._disk.set_aside}))
        pool = NodePool(stacks=self._stacks(), unchanged_files=self._disk.unchanged_files, replaced=replaced)
        snapshots = sorted((each for each, _ in self._disk.snapshots.values()), key=lambda each: each.at_ns)
        return pool_calls.PoolFound(pool=pool, snapshots=tuple(snapshots))

    async def _tend_pool(self, call: pool_calls.TendPool, *_: object) -> pool_calls.PoolFound:
        self._is_wanted, self._parts.pool = call.is_wanted, self
        if self._disk.is_dead:
            return pool_calls.PoolFound(pool=NodePool(error="it has turned read-only", is_dead=bool(call.needed)))
        self._disk.exists = call.is_wanted or bool(self._stacks())
        snapshots, now_ns = (await self._read_pool()).snapshots, self._host.clock.now_ns()
        for snapshot in needless_snapshots(snapshots, self._host.node_id, call.standby_keys, now_ns):
            del self._disk.snapshots[snapshot.id]
        return await self._read_pool()

    async def _move_within_node(self, call: pool_calls.MoveWithinNode, end: NodeEnd, receive: Receive) -> None:
        due = {name: stack for name, stack in call.stacks.items() if (name in self._stacks()) == call.is_leaving}
        if not set(due).isdisjoint(self._disk.single_files):
            raise Conflict("it is a single file")
        await end.send(Done())
        await receive()
        async with self._parts.gates.holding(tuple(due)):
            if self._running_users(due):
                await end.send(calls.StopWanted())
            while running := self._running_users(due):
                with contextlib.suppress(NotFound):
                    await self._host.engine.wait(running[0].id)
            await asyncio.sleep(0.5)
            kept = {name: stack for name, stack in self._disk.stacks.items() if name not in due}
            self._disk.stacks = kept if call.is_leaving else kept | due

    def _running_users(self, sources: Collection[str]) -> list:
        return [each for each in users(self._host.engine, sources) if each.state.status == RunStatus.RUNNING]

    async def _stage_in_pool(self, call: pool_calls.StageInPool, *_: object) -> None:
        self._staged.setdefault(call.move_id, {}).update(call.stacks)

    def _snapshot(self, stack: str, left_out: Collection[str], **fields: Any) -> tuple[PoolSnapshot, Rows]:
        names = [name for name, of in self._stacks().items() if of == stack and name not in left_out]
        sources = {name: PooledSource(entry=name) for name in names}
        rows = {name: list(self._host.volumes.rows.get(name, ())) for name in names}
        return PoolSnapshot(id=self._host.ids.new(), stack=stack, sources=sources, **fields), rows

    async def _send_snapshot(self, call: pool_calls.SendSnapshot, end: NodeEnd, receive: Receive) -> None:
        self._require_life()
        snapshot, rows = self._snapshot(call.stack, call.left_behind, at_ns=call.at_ns)
        if lacking := set(call.required) - rows.keys():
            raise Conflict(f"{lacking} is missing from the pool of {self._host.name}")
        await self._parts.stamps.refuse_damaged(set(call.required).difference(call.unchecked))
        await end.send(pool_calls.SnapshotTaken(snapshot=snapshot))
        await exchange(end, receive, json.dumps(rows).encode())

    async def _receive_snapshot(self, call: pool_calls.ReceiveSnapshot, end: NodeEnd, receive: Receive) -> None:
        self._require_life()
        if self._disk.lacks_room:
            raise Conflict(f"too little space on {self._host.name}")
        await end.send(Done())
        self._arrived[call.snapshot.id] = json.loads(await exchange(end, receive, b"ready"))

    async def _keep_standby_copy(self, call: pool_calls.KeepStandbyCopy, *_: object) -> None:
        copy = call.snapshot
        if copy.id not in self._arrived:
            raise NotFound(f"{self._host.name} has lost the copy")
        for earlier, _ in list(self._disk.snapshots.values()):
            if (earlier.origin_id, earlier.stack) == (copy.origin_id, copy.stack):
                del self._disk.snapshots[earlier.id]
        self._disk.snapshots[copy.id] = copy, self._arrived.pop(copy.id)

    async def _keep_snapshot(self, call: pool_calls.KeepSnapshot, *_: object) -> None:
        snapshot, rows = self._snapshot(call.stack, call.left_behind, at_ns=call.at_ns)
        if rows:
            self._disk.snapshots[snapshot.id] = (
                replace(snapshot, deployment=call.deployment, service=call.service),
                rows,
            )

    async def _keep_as_replaced(self, call: pool_calls.KeepAsReplaced, *_: object) -> None:
        for snapshot, rows in self._disk.snapshots.values():
            if (snapshot.origin_id, snapshot.stack) == (call.origin_id, call.stack) and call.source in rows:
                self._disk.replaced.append((call.source, rows[call.source]))

    async def _clone_snapshot(self, call: pool_calls.CloneSnapshot, *_: object) -> None:
        self._require_life()
        if call.snapshot_id not in self._disk.snapshots:
            raise NotFound(f"{self._host.name} no longer has snapshot {call.snapshot_id[:8]}")
        snapshot, rows = self._disk.snapshots[call.snapshot_id]
        self._daemon._copies.setdefault(call.move_id, {})[call.volume] = list(rows[call.source])
        self._staged.setdefault(call.move_id, {})[call.volume] = snapshot.stack
