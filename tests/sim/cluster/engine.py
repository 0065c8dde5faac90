"""The engine and the kernel of a simulated host. They outlive its daemon, and tell a witness what really happens."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from shoal.core.containers.volume import volume_requests, with_names
from shoal.core.tasks.container_config import TASK_NAME_LABEL
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.model.containers.container import Container, ContainerConfig, Health, HealthResult, HealthStatus
from shoal.model.netstate import Connection, NetworkChange, Overlay, OverlayUpdate
from shoal.model.page_checks import TaskRequest
from shoal.model.routes import SiteAnswer
from shoal.network.names.table import NetworkTable, fold
from tests.doubles.cluster import FakeNetwork
from tests.doubles.fake_engine import FakeEngine
from tests.sim.cluster.apps import variables
from tests.sim.virtual_loop import PROCESS, Process, VirtualLoop

TASK_LABEL = "com.docker.swarm.task.id"
KILLED, TERMINATED = 137, 143
DEFAULT_GRACE_SECONDS = 10.0
SICK_SECONDS = 6.0


@dataclass(eq=False)
class Run:
    """The life of a container's process. `told_at`: when it got the signal to stop.

    `end`: done (it exited with 0 by itself), failed, stopped, killed, or power. `drain`: who began to watch its
    connections, and when.
    """

    host_name: str
    container_id: str
    config: ContainerConfig
    started_at: float
    told_at: float | None = None
    ended_at: float | None = None
    end: str = ""
    is_sick: bool = False
    is_shut_down: bool = False
    # on which it has begun to listen
    port: int = 0
    drain: tuple[Process | None, float] | None = None

    @property
    def task_id(self) -> str:
        return self.config.labels[TASK_LABEL]


def slot_of(run: Run) -> str:
    return run.config.labels[TASK_NAME_LABEL].rpartition(".")[0]


def _second_delay_seconds(run: Run) -> float:
    return float(variables(run.config.env).get("SECOND_IN", 0))


class Witness(Protocol):
    # by node id: since when its session has been sound; only a patrol fills it
    connected_at: dict[str, float]

    def started(self, run: Run) -> None: ...

    def told_to_stop(self, run: Run) -> None: ...

    def ended(self, run: Run) -> None: ...


class SimulatedEngine(FakeEngine):
    """Its operations take a random time, and its containers do what their variables say (see `cluster_apps`)."""

    def __init__(
        self, name: str, loop: VirtualLoop, clock: Clock, ids: Ids, chance: random.Random, witness: Witness
    ) -> None:
        super().__init__(clock, ids)
        self._name = name
        self._loop = loop
        self._chance = chance
        self._witness = witness
        # by container id, while they last
        self.runs: dict[str, Run] = {}
        self.versions: dict[str, int] = {}
        # like the keeper's check, it comes just before the process, however long the daemon has hung until then
        self.check_start: Callable[[str], None] = lambda _container_id: None
        # whether a command that checks readiness or the primary succeeds in a container
        self.passes: Callable[[Run, str], bool] = lambda _run, _command: True

    async def _take(self, max_seconds: float) -> None:
        await asyncio.sleep(self._chance.random() * max_seconds)

    def _later(self, seconds: float, run: Run, what: Callable[[], None]) -> None:
        """Let something happen to a container if it still runs then, whatever becomes of the daemon."""
        self._loop.call_later(seconds, lambda: run.end or what(), context=self._loop.neutral)

    def get(self, container: str) -> Container:
        return self._containers.get(container) or super().get(container)

    async def create(self, config: ContainerConfig) -> Container:
        await self._take(0.3)
        config = with_names(config, (), self._ids.new_hex)
        for mount in config.mounts:
            if mount.type == "volume" and all(each.name != mount.source for each in (await self.volumes.survey())[0]):
                volume = await self.volumes.create(volume_requests(config)[mount.source])
                self.events.emit_volume_event("create", volume.name, driver=volume.driver)
        return await super().create(config)

    def _refuses_downgrade(self, config: ContainerConfig, release: int) -> bool:
        """Like Nextcloud, a program notes its version in its first volume, and doesn't start on a later one."""
        volume = config.mounts[0].source
        self.versions[volume] = max(release, self.versions.get(volume, 0))
        return release < self.versions[volume]

    async def start(self, container: str) -> Container:
        await self._take(0.3)
        self.check_start(container)
        record = await super().start(container)
        run = self.runs[record.id] = Run(self._name, record.id, record.config, self._loop.now)
        self._witness.started(run)
        told = variables(record.config.env)
        flaw, _, detail = told.get("FLAW", "").partition(":")
        if "UPGRADES" in told and self._refuses_downgrade(record.config, int(told["RELEASE"])):
            flaw, detail = "crash", "0.3"
        if flaw == "crash" or (flaw == "node" and detail == self._name):
            self._later(float(detail) if flaw == "crash" else 0.5, run, lambda: self.exit(run, 1))
        elif flaw == "quit":
            self._later(float(detail), run, lambda: self.exit(run, 0))
        elif "EXITS" in told:
            self._later(self._chance.uniform(0.5, 4.0), run, lambda: self.exit(run, 0))
        if "PORT" in told and flaw != "deaf":
            seconds = 0.1 if record.state.health is not None else self._chance.choice([0.1, 0.1, 2.0, 6.0])
            self._later(float(told.get("LISTENS_IN", seconds)), run, lambda: setattr(run, "port", int(told["PORT"])))
        if record.state.health is not None:
            seconds = SICK_SECONDS if flaw == "sick" else self._chance.choice([0.7, 0.7, 1.5, 7.0])
            self._later(seconds, run, lambda: self._check_health(run, is_sick=flaw == "sick"))
        return record

    async def check_repeatedly(self, container: str, command: str) -> AsyncIterator[int]:
        while (run := self.runs.get(container)) is not None:
            yield int(not self.passes(run, command))
            await asyncio.sleep(1.0)

    def _check_health(self, run: Run, is_sick: bool) -> None:
        run.is_sick = is_sick
        log = (HealthResult(started_at_ns=0, ended_at_ns=0, exit_code=127, output="sh: curl: not found\n"),)
        sick = Health(status=HealthStatus.UNHEALTHY, failing_streak=3, log=log)
        self.set_health(run.container_id, sick if is_sick else Health(status=HealthStatus.HEALTHY))

    async def stop(self, container: str, timeout_seconds: float | None = None, signal=None, overtime=None) -> float:
        record = self.get(container)
        run = self.runs.get(record.id)
        if run is None:
            return 0
        if run.told_at is None:
            run.told_at = self._loop.now
            self._witness.told_to_stop(run)
            seconds = float(variables(record.config.env).get("STOPS_IN", self._chance.random()))
            self._later(seconds, run, lambda: self._end(run, 0, "failed" if run.is_sick else "stopped"))
        limits = (timeout_seconds, record.config.stop_timeout_seconds, DEFAULT_GRACE_SECONDS)
        grace_seconds = next(each for each in limits if each is not None)
        await asyncio.wait({self._ends[record.id]}, timeout=grace_seconds)
        if not run.end and overtime is not None and "HANDLES_SIGNAL=yes" in record.config.env:
            extra = asyncio.ensure_future(overtime())
            try:
                await asyncio.wait({self._ends[record.id], extra}, return_when=asyncio.FIRST_COMPLETED)
            finally:
                extra.cancel()
            grace_seconds = round(self._loop.now - run.told_at)
        if run.end:
            return 0
        self.finish(record.id, KILLED)
        return grace_seconds

    async def remove(self, container: str, force: bool = False, keeps_volumes: bool = False) -> None:
        await self._take(0.2)
        await super().remove(container, force)

    def finish(self, container: str, code: int) -> None:
        """The engine itself ends a container only by killing it."""
        self._end(self.runs[self.get(container).id], code, "killed")

    def exit(self, run: Run, code: int) -> None:
        """Let a container exit by itself."""
        self._end(run, code, "failed" if code else "done")

    def lose_power(self) -> None:
        for run in list(self.runs.values()):
            self._end(run, KILLED, "power")

    def _end(self, run: Run, code: int, end: str) -> None:
        run.end, run.ended_at = end, self._loop.now
        del self.runs[run.container_id]
        # exit code 0 is told from a completion by the time of the boot, but these hosts share one monotonic clock
        super().finish(run.container_id, TERMINATED if run.is_shut_down and end == "stopped" else code)
        self._witness.ended(run)


class Kernel(FakeNetwork):
    """Remembers what a node's network was told."""

    def __init__(self, loop: VirtualLoop, engine: SimulatedEngine) -> None:
        super().__init__()
        self._loop = loop
        self._engine = engine
        self._networks: dict[str, Overlay] = {}
        self._tables: dict[str, NetworkTable] = {}
        self.answer: Callable[[TaskRequest], Awaitable[SiteAnswer | None]] = partial(super().request_task, "")

    async def set_node_number(self, number: int) -> None:
        del number

    async def change(self, change: NetworkChange) -> None:
        await super().change(change)
        for update in change.overlays:
            self._networks[update.overlay.network_id] = update.overlay
            self._tables.pop(update.overlay.network_id, None)

    async def connections(self, task_id: str) -> tuple[Connection, ...]:
        ends_streams = any(route.ends_streams for route in self.gateway.routes.values())
        for run in self._engine.runs.values():
            if run.task_id == task_id and "BUSY=yes" in run.config.env:
                run.drain = run.drain or (PROCESS.get(), self._loop.now)
                return (Connection(since_sent_ms=0, since_received_ms=0),)
            if run.task_id == task_id and "STREAMS=yes" in run.config.env and not ends_streams:
                return (Connection(since_sent_ms=0, since_received_ms=9000, gateway_port=40_000),)
        return ()

    async def listening_ports(self, task_id: str, has_routes: bool = False) -> frozenset[int] | None:
        runs = [run for run in self._engine.runs.values() if run.task_id == task_id and run.port]
        runs_with_both = (run for run in runs if self._loop.now >= run.started_at + _second_delay_seconds(run))
        second_ports = (int(variables(run.config.env).get("SECOND_PORT", run.port)) for run in runs_with_both)
        return frozenset((*(run.port for run in runs), *second_ports))

    async def request_task(self, task_id: str, request: TaskRequest) -> SiteAnswer | None:
        return await self.answer(request)

    @property
    def routed_task_ids(self) -> set[str]:
        return {target.task_id for route in self.gateway.routes.values() for target in route.targets}

    def resolve(self, network_id: str, name: str) -> set[str]:
        """Return the addresses that the node's resolver would answer with."""
        if network_id not in self._tables:
            overlay, services = self._networks[network_id], tuple(self.overlays[network_id].values())
            self._tables[network_id] = NetworkTable(overlay)
            self._tables[network_id].update(OverlayUpdate(overlay=overlay, complete=True, services=services))
        table = self._tables[network_id]
        found = table.find(fold(name)) or table.find(fold(name), is_early=True)
        return {".".join(map(str, packed)) for packed in found.ipv4} if found is not None else set()
