"""The parts of a node that its tasks use."""

from __future__ import annotations

import asyncio
import os
from typing import Protocol

from shoal.agent.gates import StartGates
from shoal.agent.images import ImageSource
from shoal.agent.payloads import NodePayloads
from shoal.agent.policy import NodePolicy
from shoal.agent.stamps import DataStamps
from shoal.agent.stopping import StoppingTasks
from shoal.engine.protocol import Engine
from shoal.lib.clock import Clock
from shoal.model.netstate import Connection, Sandbox, SandboxRequest
from shoal.model.node_port import AttachResponse
from shoal.model.objects import NodeDescription, Revision, Task

# Tasks between the creation of their namespace and the start of their container: enough to keep every processor busy.
# What they have mounted meanwhile slows down all starts.
STARTING_PER_CPU = 8


class TaskNetwork(Protocol):
    """The node's network, as tasks use it."""

    async def connections(self, task_id: str) -> tuple[Connection, ...]:
        """Return the open connections from others to a task's container."""

    async def listening_ports(self, task_id: str, has_routes: bool = False) -> frozenset[int] | None:
        """Return the TCP ports on which a task accepts clients from outside; None if that can't be found out."""

    async def attach(self, request: SandboxRequest) -> Sandbox:
        """Create the namespace of a task, or return the existing one."""

    async def detach(self, task_id: str) -> None:
        """Remove the namespace of a task if it exists."""

    async def entrust(self, task_id: str, pid: int) -> None:
        """Let the main process of a task's container keep its namespace, if that is possible."""

    def host_address(self) -> str:
        """Return the address under which containers reach this node itself."""


class LocalNetworkDriver(Protocol):
    """Networks that this node creates itself."""

    async def join(self, task: Task, revision: Revision) -> tuple[AttachResponse, ...]:
        """Attach a task to these networks; repeating it returns the same attachments."""

    async def leave(self, task_id: str) -> None:
        """Release a task's attachments, if any."""


class NodeParts:
    """What all tasks of a node share.

    `description`: the node's, as of the start of its agent. Tasks only use what stays the same, such as the host name.
    """

    def __init__(
        self,
        node_id: str,
        description: NodeDescription,
        engine: Engine,
        network: TaskNetwork,
        images: ImageSource,
        clock: Clock,
        own_networks: LocalNetworkDriver,
    ) -> None:
        self.own_networks = own_networks
        self.node_id = node_id
        self.description = description
        self.engine = engine
        self.network = network
        self.images = images
        self.clock = clock
        self.payloads = NodePayloads()
        self.policy = NodePolicy()
        self.stopping = StoppingTasks()
        self.gates = StartGates(engine, clock)
        self.stamps = DataStamps(engine, clock)
        self.start_permits = asyncio.Semaphore(STARTING_PER_CPU * (os.cpu_count() or 1))
