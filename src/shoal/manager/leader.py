"""Everything that runs only on the leader: the loops and the dispatcher, for as long as it leads."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable

from shoal.core.cluster.recovery import is_rehearsal
from shoal.errors import NotLeader
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.manager.control.payload_rollout import late_payloads
from shoal.manager.loops import reconcilers as loops
from shoal.manager.loops.cron import cron
from shoal.manager.loops.rebalance import rebalancer
from shoal.manager.members.membership import MemberControl
from shoal.manager.members.root_change import RotationLoop
from shoal.manager.parts import Outside, Upkeep
from shoal.manager.reconciler import Reconciler
from shoal.manager.routes import acme_server
from shoal.manager.routes.certificate_loop import CertificateLoop
from shoal.manager.routes.orders import AcmeOrders
from shoal.manager.sessions.dispatcher import Dispatcher, IsHostUp
from shoal.manager.volumes.work import DataWork
from shoal.store.store import Store

# the pause of a loop that was told that this manager no longer leads
RESUME_SECONDS = 0.5

# what a rehearsal must leave to the real swarm
OUTWARD_LOOPS = ("cron", "certificates", "notifications", "heartbeat")


class Leader:
    """The leader's loops and dispatcher; a new instance is created whenever this manager is elected."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        ids: Ids,
        member_control: MemberControl | None = None,
        rotation: RotationLoop | None = None,
        is_host_up: IsHostUp | None = None,
        outside: Outside | None = None,
    ) -> None:
        self.member_control = member_control
        self._rotation = rotation
        self.upkeep = Upkeep(store, clock, outside or Outside())
        self.dispatcher = Dispatcher(store, ids, is_host_up, self.upkeep.links)
        self.data_work = DataWork(store, clock, ids, self.dispatcher)
        self._loops: dict[str, Reconciler] = {
            "orchestrator": loops.orchestrator(store, store.clock, ids.new),
            "allocator": loops.allocator(store, store.clock),
            "scheduler": loops.scheduler(store, store.clock),
            "home recorder": loops.home_recorder(store, store.clock),
            "reaper": loops.reaper(store, store.clock),
            "network keys": loops.network_keys(store, store.clock),
            "late payloads": late_payloads(store, store.clock),
            # schedules follow wall clock time, not the swarm's clock
            "cron": cron(store, clock),
            "rebalancer": rebalancer(store, store.clock, ids.new),
        }
        orders = AcmeOrders(store, clock, acme_server.request_from_acme_server, self.dispatcher.wait_for_gateways)
        self._certificates = CertificateLoop(store, clock, orders)
        self._tasks: list[asyncio.Task[None]] = []

    def start(self) -> None:
        """Start the loops, and wait for nodes to connect."""
        works: dict[str, Callable[[], Awaitable[None]]] = {name: loop.run for name, loop in self._loops.items()}
        works["certificates"] = self._certificates.run
        works["nodes"] = self.dispatcher.watch_nodes
        works |= self.upkeep.loops
        works |= self.data_work.loops()
        if self._rotation is not None:
            works["root"] = self._rotation.run
        if self.member_control is not None:
            works["members"] = self.member_control.run
        if is_rehearsal(self.data_work.store.view):
            works = {name: run for name, run in works.items() if name not in OUTWARD_LOOPS}
        self._tasks = [
            asyncio.create_task(_keep_running(name, run), name=f"leader loop {name}") for name, run in works.items()
        ]

    async def stop(self) -> None:
        """Stop everything: the lead is lost, or the daemon stops."""
        await cancel_and_wait(*self._tasks)
        self._tasks = []
        await self.dispatcher.stop()


async def _keep_running(name: str, run: Callable[[], Awaitable[None]]) -> None:
    """Run a loop until it is cancelled.

    NotLeader is no reason to end: a write also fails with it during a transfer of leadership that is then given up.
    """

    async def forever() -> None:
        while True:
            with contextlib.suppress(NotLeader):
                await run()
            await asyncio.sleep(RESUME_SECONDS)

    await supervise(f"leader loop {name}", forever)
