"""A simulated host: an engine and a kernel that outlive its daemon, which runs the real code."""

from __future__ import annotations

import asyncio
import random
from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Any

from shoal import __version__
from shoal.agent.agent import Agent
from shoal.errors import NotLeader, Unavailable
from shoal.lib.clock import Clock
from shoal.lib.ids import Ids
from shoal.lib.units import SECOND_NS
from shoal.model.actions import FEATURE_LEVEL
from shoal.model.base import replace
from shoal.model.objects import NodeDescription
from shoal.model.specs import Platform, Resources
from shoal.store.store import Store
from tests.sim.cluster.engine import Kernel, SimulatedEngine
from tests.sim.cluster.network import Machine, Refused
from tests.sim.virtual_loop import Process, VirtualLoop

if TYPE_CHECKING:
    from tests.sim.cluster.world import World

EPOCH_NS = 1_790_000_000 * SECOND_NS


class VirtualClock(Clock):
    """A host's clock: the event loop's time plus an offset in seconds."""

    def __init__(self, loop: VirtualLoop, off_seconds: float = 0.0) -> None:
        self._loop = loop
        self._off_ns = int(off_seconds * SECOND_NS)

    def now_ns(self) -> int:
        return EPOCH_NS + self._off_ns + int(self._loop.now * SECOND_NS)

    def monotonic(self) -> float:
        return self._loop.now


class Host(ABC):
    """A host. `part` is what its daemon runs, None while that isn't running or is starting."""

    def __init__(self, world: World, number: int) -> None:
        self._world = world
        self.number = number
        self.name = f"h{number}"
        self.node_id = ""
        self.address = f"10.0.0.{number}:2377"
        self.machine = world.network.machines[self.address] = Machine(self.address)
        self.loop = world.loop
        self.chance = random.Random(f"host {world.seed} {number}")
        self.clock = VirtualClock(self.loop, self.chance.uniform(-0.3, 0.3))
        self.ids = Ids(self.chance.randbytes)
        self.engine = SimulatedEngine(self.name, self.loop, self.clock, self.ids, self.chance, world.witness)
        self.kernel = Kernel(self.loop, self.engine)
        self.process: Process | None = None
        self.part: Any = None
        self.lives = 0
        # when the daemon was killed while it had a sound session; None if it wasn't, or runs again
        self.crashed_at: float | None = None
        self.is_shutting_down = False
        self.shutdown_at = 0.0
        self.died: asyncio.Future[None] | None = None
        self._stop: asyncio.Event | None = None

    @property
    @abstractmethod
    def manager(self) -> Any:
        """The daemon's manager, if it has one."""

    @property
    @abstractmethod
    def agent(self) -> Agent | None:
        """The daemon's agent, once it runs."""

    @abstractmethod
    async def _run(self, process: Process, stop: asyncio.Event) -> None:
        """Be the daemon until `stop` is set."""

    @abstractmethod
    async def _answer(self, part: Any, request: Any) -> Any:
        """Answer an API request."""

    # -- the daemon

    def boot(self) -> None:
        """Start the daemon."""
        assert self.process is None, "only one daemon for each host"
        self.lives += 1
        self.crashed_at = None
        self.is_shutting_down = False
        process = self.process = Process(f"{self.name}.{self.lives}", lambda: self.chance.uniform(0.0001, 0.004))
        self.died = self.loop.create_future()
        self._stop = asyncio.Event()
        self.loop.create_task(self._run(process, self._stop), context=process.context.copy(), name=process.name)

    def let_writes_fail(self, store: Store) -> None:
        """Subject a store to the world's `failing_writes`: it gets the errors with which Raft refuses or gives up."""
        propose, world = store._propose, self._world

        async def propose_or_fail(data: bytes) -> int:
            if not world.failing_writes or self.chance.random() >= world.failing_writes:
                return await propose(data)
            kind = self.chance.choice([Unavailable, Unavailable, NotLeader])
            if self.chance.random() < 0.25:
                await propose(data)
                world.judge.seen["writes of unknown outcome"] += 1
                raise kind("no answer in time; the change may still be made")
            await asyncio.sleep(self.chance.uniform(0.001, 0.02))
            world.judge.seen["writes refused"] += 1
            raise kind("the change was not accepted: try again")

        store._propose = propose_or_fail

    def describe(self, trust: NodeDescription) -> NodeDescription:
        return replace(
            trust,
            hostname=self.name,
            platform=Platform(architecture="x86_64", os="linux"),
            resources=Resources(nano_cpus=8_000_000_000, memory_bytes=8 << 30),
            engine_version="28.2.2",
            feature_level=FEATURE_LEVEL,
            shoal_version=__version__,
        )

    def _exit(self, process: Process) -> None:
        process.is_alive = False
        if self.machine.listener is not None and self.machine.listener.process is process:
            self.machine.listener = None
        for end in sorted(self.machine.ends, key=lambda end: end.number):
            if end.process is process:
                end.process_died()
        if self.process is process:
            self.process = self.part = None
            assert self.died is not None
            if not self.died.done():
                self.died.set_result(None)

    @property
    def is_up(self) -> bool:
        return self.process is not None

    @property
    def is_well(self) -> bool:
        """Whether the daemon runs at full speed."""
        process = self.process
        if process is None or process.is_stopped or process.slow_seconds:
            return False
        return process.free_at <= self.loop.now and process.disk_error is None

    def kill(self) -> None:
        """Kill the daemon (SIGKILL); containers continue."""
        if self.process is not None:
            if self.node_id in self._world.witness.connected_at and self.is_well:
                self.crashed_at = self.loop.now
            self._exit(self.process)

    def terminate(self) -> None:
        """Stop the daemon (SIGTERM)."""
        if self._stop is not None:
            self._stop.set()

    def shut_down(self) -> None:
        """Stop the daemon as systemd does when the host shuts down."""
        self.is_shutting_down, self.shutdown_at = True, self.loop.now
        self.terminate()

    async def stop_containers(self) -> None:
        for run in self.engine.runs.values():
            run.is_shut_down = True
        await asyncio.gather(*map(self.engine.stop, list(self.engine.runs)))

    def power_off(self) -> None:
        """Cut the power of the host, without any notice to others."""
        process = self.process
        self._world.network.power_off(self.machine)
        if process is not None:
            self._exit(process)
        self.engine.lose_power()
        self.kernel.attached.clear()

    def power_on(self) -> None:
        if not self.machine.is_powered:
            self._world.network.power_on(self.machine)

    # -- API requests of clients

    async def ask(self, request: Any, timeout_seconds: float) -> Any:
        """Send an API request. Raises Refused if the daemon isn't running, TimeoutError or ConnectionError if the
        outcome is unknown.
        """
        process, part = self.process, self.part
        if process is None or part is None or self.died is None:
            raise Refused("the daemon does not run")
        answered: asyncio.Future[Any] = self.loop.create_future()

        async def answer() -> None:
            try:
                result = await self._answer(part, request)
            except Exception as error:
                if not answered.done():
                    answered.set_exception(error)
                    # the client may be gone
                    answered.exception()
            else:
                if not answered.done():
                    answered.set_result(result)

        task = self.loop.create_task(answer(), context=process.context.copy(), name="api")
        try:
            async with asyncio.timeout(timeout_seconds):
                await asyncio.wait({answered, self.died}, return_when=asyncio.FIRST_COMPLETED)
        finally:
            # a client that disconnects cancels its request
            if not answered.done():
                task.cancel()
        if answered.done():
            return answered.result()
        raise ConnectionError("the daemon died before it answered")
