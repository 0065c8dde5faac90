"""The parts of a node that its tasks use."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import Protocol

from shoal.agent.gates import StartGates
from shoal.agent.images import ImageSource
from shoal.agent.payloads import NodePayloads
from shoal.agent.policy import NodePolicy
from shoal.agent.stamps import DataStamps
from shoal.agent.stopping import StoppingTasks
from shoal.engine.protocol import Engine
from shoal.lib.clock import Clock
from shoal.model.containers.container import Container
from shoal.model.netstate import Connection, Sandbox, SandboxRequest
from shoal.model.node_port import AttachResponse
from shoal.model.objects import NodeDescription, Revision, Task
from shoal.model.page_checks import TaskRequest
from shoal.model.routes import SiteAnswer
from shoal.model.specs import ServiceSpec

# Tasks between the creation of their namespace and the start of their container: enough to keep every processor busy.
# What they have mounted meanwhile slows down all starts.
STARTING_PER_CPU = 8


class TaskNetwork(Protocol):
    """The node's network, as tasks use it."""

    async def connections(self, task_id: str) -> tuple[Connection, ...]:
        """Return the open connections from others to a task's container."""

    async def listening_ports(self, task_id: str, has_routes: bool = False) -> frozenset[int] | None:
        """Return the TCP ports on which a task accepts clients from outside; None if that can't be found out."""

    async def request_task(self, task_id: str, request: TaskRequest) -> SiteAnswer | None:
        """Send a request on behalf of a task of this node; None if that isn't possible."""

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


class TaskPool(Protocol):
    """The node's pool, as tasks and backups use it."""

    async def admit(self, task: Task, spec: ServiceSpec, container: Container) -> None:
        """Put the new volumes and folders of a created container into the pool, as far as they belong there."""

    async def await_lease(self, container: Container, waiting: Callable[[], None]) -> None:
        """Wait until the pool's lease lets a container start, if it needs that."""

    async def bind_to_lease(self, container: Container) -> None:
        """Let a container that is about to start end with that lease. Raises ShoalError, OSError."""

    def has_lost_lease(self, container_id: str) -> bool:
        """Whether the pool's lease has ended a container."""

    def outside(self, volume: str) -> AbstractAsyncContextManager[None]:
        """Keep an unused volume out of the pool during the block. Raises ShoalError, OSError."""

    async def has_together(self, sources: Collection[str]) -> bool:
        """Whether one snapshot can have all these volumes and folders."""

    def snapshot_for_backup(self, sources: Collection[str]) -> AbstractAsyncContextManager[Sequence[Path]]:
        """Provide copies of one moment in the form of volumes' directories. Raises ShoalError, OSError."""

    def standby_copy(
        self, origin_id: str, stack: str, sources: Collection[str]
    ) -> AbstractAsyncContextManager[Sequence[Path]]:
        """Like `snapshot_for_backup`, for what another node has sent."""

    async def fill(self, place: Path, origin: Path, stack: str) -> None:
        """Give a place in the staging area the files of `origin`, in the pool. Raises ShoalError, OSError."""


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
        # set once the node has a pool, or is asked for one
        self.pool: TaskPool | None = None
        self.start_permits = asyncio.Semaphore(STARTING_PER_CPU * (os.cpu_count() or 1))
