"""A host whose daemon is the real agent. It always knows which manager leads."""

from __future__ import annotations

import asyncio
from typing import Any, Protocol

from shoal.agent.agent import Agent
from shoal.agent.database import BURST_SECONDS, TaskRecord
from shoal.agent.images import ImageSource
from shoal.agent.monitoring import LeaderLink
from shoal.agent.node_parts import NodeParts
from shoal.agent.shutdown import shut_down
from shoal.agent.streams.server import StreamServer
from shoal.agent.worker import Worker
from shoal.errors import Unavailable
from shoal.lib.supervise import cancel_and_wait, supervise
from shoal.model.messages import EndSession, NodeChanged
from shoal.model.node_port import Identity
from shoal.model.objects import NodeDescription
from shoal.model.states import Role
from tests.doubles.cluster import NoOwnNetworks
from tests.sim.cluster.clients import answer_api
from tests.sim.cluster.host import Host
from tests.sim.cluster.light.leadership import CLUSTER_ID, Term
from tests.sim.cluster.network import Connection, Refused
from tests.sim.cluster.wires import MessageLink
from tests.sim.virtual_loop import Process, VirtualLoop


class Equipment(Protocol):
    """Something of a host that outlives its daemons, and gives each of them more to do."""

    def equip(self, agent: Agent, link: LeaderLink) -> None: ...


class MemoryDatabase:
    """Like `TaskDatabase`: a kill of the daemon loses the last burst of changes."""

    def __init__(self, loop: VirtualLoop) -> None:
        self._loop = loop
        self._records: dict[str, TaskRecord | None] = {}
        self._burst: dict[str, TaskRecord | None] = {}
        self._burst_at = 0.0

    def load(self) -> tuple[TaskRecord, ...]:
        return tuple(record for record in self._records.values() if record is not None)

    def set(self, record: TaskRecord) -> None:
        self._catch_up()
        self._burst[record.task.id] = record

    def forget(self, task_id: str) -> None:
        self._catch_up()
        self._burst[task_id] = None

    async def written(self) -> None:
        self.close()

    def close(self) -> None:
        self._records |= self._burst
        self._burst = {}

    def crash(self) -> None:
        self._catch_up()
        self._burst = {}

    def _catch_up(self) -> None:
        if self._loop.now > self._burst_at + BURST_SECONDS:
            self.close()
            self._burst_at = self._loop.now


class LightHost(Host):
    """`part` is the daemon's agent."""

    def __init__(self, world: Any, number: int) -> None:
        super().__init__(world, number)
        self.node_id = f"node{number}"
        self._database = MemoryDatabase(self.loop)
        self.equipment: list[Equipment] = []
        self._leader_address = ""

    @property
    def manager(self) -> Term | None:
        term = self._world.leadership.term
        return term if term is not None and term.process is self.process else None

    @property
    def agent(self) -> Agent | None:
        return self.part

    async def _run(self, process: Process, stop: asyncio.Event) -> None:
        description = self.describe(NodeDescription())
        images = self._image_source()
        parts = NodeParts(self.node_id, description, self.engine, self.kernel, images, self.clock, NoOwnNetworks())
        worker = Worker(parts, self._database)
        streams = StreamServer(self.engine, self.node_id)
        agent = self.part = Agent(self.node_id, lambda: description, self, worker, self.kernel, streams)
        self._equip(agent)
        worker.start()
        running = asyncio.create_task(supervise("agent", agent.run))
        await stop.wait()
        if self.is_shutting_down:
            await shut_down(agent, worker, self.stop_containers)
        await agent.announce_stop(for_good=False)
        await cancel_and_wait(running)
        await worker.stop()
        self._database.close()
        self._exit(process)

    def _image_source(self) -> ImageSource:
        return ImageSource(self.engine, True)

    def _equip(self, agent: Agent) -> None:
        link = LeaderLink()
        for each in self.equipment:
            each.equip(agent, link)
        if link.parts:
            agent.carry(link)

    def _exit(self, process: Process) -> None:
        self._database.crash()
        super()._exit(process)

    async def _answer(self, _part: Agent, request: Any) -> Any:
        if self.manager is None:
            raise Refused("this manager is no longer the leader")
        return await answer_api(self.manager, request)

    # -- agent.NodeObserver

    async def dial(self) -> MessageLink:
        term = self._world.leadership.term
        if term is None:
            raise Unavailable("the swarm has no leader")
        self._leader_address = term.host.address
        return MessageLink(await self._connect("/session"))

    async def dial_stream(self, stream_id: str) -> Connection:
        return await self._connect(f"/streams/{stream_id}")

    async def _connect(self, path: str) -> Connection:
        identity = Identity(node_id=self.node_id, role=Role.WORKER, cluster_id=CLUSTER_ID)
        return await self._world.network.connect(self.machine, identity, self._leader_address, path)

    def handle_node(self, changed: NodeChanged) -> None:
        """There are no certificates to renew."""

    def session_refused(self, ended: EndSession) -> None:
        """The next leader is known without a hint."""
