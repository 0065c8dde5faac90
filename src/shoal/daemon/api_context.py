"""The node as the API sees it: `ApiContext`, made of the node's parts."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import aclosing
from functools import partial

from aiohttp import ClientError, web

from shoal import DOCKER_VERSION
from shoal.api.context import ManagerView
from shoal.builder.builder import Builder
from shoal.core.images.shared import digest_of
from shoal.core.images.tags import find_images, lost_tag
from shoal.core.pruning.protected import NodeTasks
from shoal.daemon.node_port.forwarding import OUTCOME_UNKNOWN, call_leader, forward, post_to_leader
from shoal.daemon.node_port.routes import NEEDED_VOLUMES_PATH, find_needed_volumes
from shoal.daemon.node_report import NodeReport
from shoal.daemon.swarm.lifecycle import NOT_IN_SWARM, SwarmLifecycle
from shoal.daemon.swarm.node_runtime import NodeRuntime
from shoal.engine.engine import RuncEngine
from shoal.engine.images.formats import OCI_MANIFEST
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.errors import NotFound, ShoalError, Unavailable
from shoal.language.image_reference import has_registry
from shoal.manager.manager import Manager
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL, LogLine, LogOptions, RemoteManifest, RemotePlatform
from shoal.model.netstate import Overlay, Peer
from shoal.model.node_port import NeededVolumes
from shoal.model.objects import Task
from shoal.network.node import NodeNetwork
from shoal.rpc.dialer import Dialer
from shoal.standalone.containers import StandaloneContainers
from shoal.standalone.local_networks import LocalNetworks


class NodeContext:
    """Finds what a request needs, on this node or on another."""

    version = DOCKER_VERSION

    def __init__(
        self,
        runtime: NodeRuntime,
        engine: RuncEngine,
        network: NodeNetwork,
        containers: StandaloneContainers,
        local_networks: LocalNetworks,
        builder: Builder,
        swarm: SwarmLifecycle,
        report: NodeReport,
    ) -> None:
        self.clock = runtime.clock
        self.ids = runtime.ids
        self.engine = engine
        self.plugins = engine.plugins
        self._network = network
        self.containers = containers
        self.local_networks = local_networks
        self.builder = builder
        self.swarm = swarm
        self.report = report

    @property
    def node_id(self) -> str:
        """This node's id, empty outside a swarm."""
        return self.swarm.node_id

    def manager(self) -> ManagerView | None:
        """Return the manager on this node."""
        return self.swarm.manager()

    def swarm_networks(self) -> tuple[Overlay, ...]:
        """Return the swarm's networks that containers of this node are connected to."""
        return self._network.swarm_networks()

    def network_peers(self, network_id: str | None) -> tuple[Peer, ...]:
        """Return the nodes with tasks on a network that this node is on. None: all nodes of the routing mesh."""
        return self._network.network_peers(network_id)

    def node_tasks(self) -> NodeTasks:
        """Return the tasks of this node, including those that have ended."""
        return self.swarm.member.tasks() if self.swarm.member is not None else {}

    async def needed_images(self) -> Iterable[str]:
        """Return the names of the images that a prune must keep. Raises ShoalError if no manager says."""
        if self.swarm.member is None:
            raise Unavailable(NOT_IN_SWARM)
        return await self.swarm.member.needed_images()

    async def needed_volumes(self) -> frozenset[str]:
        """Return the volumes of this node that services will use. Raises ShoalError if no manager says."""
        if self.swarm.member is None:
            raise Unavailable(NOT_IN_SWARM)
        here = partial(find_needed_volumes, node_id=self.node_id)
        answer = await self.swarm.member.links.call_leader(NEEDED_VOLUMES_PATH, NeededVolumes(), NeededVolumes, here)
        return answer.names

    async def forward(self, request: web.Request) -> web.StreamResponse:
        """Proxy a request to the leader."""
        return await forward(*self._way_to_leader(), request)

    async def post_to_leader(self, path: str, body: bytes) -> bool:
        """Send a request of this manager's own; return False if it is the leader itself. Raises Unavailable."""
        return await post_to_leader(*self._way_to_leader(), path, body)

    def _way_to_leader(self) -> tuple[Dialer, Manager]:
        member = self.swarm.member
        if member is None or member.manager is None:
            raise Unavailable(NOT_IN_SWARM)
        return member.dialer, member.manager

    async def fetch_from_leader(self, request: web.Request) -> tuple[int, bytes]:
        """Return status and body of the leader's response to a request."""
        response = await call_leader(*self._way_to_leader(), request)
        try:
            return response.status, await response.read()
        except (ClientError, TimeoutError) as error:
            raise Unavailable(OUTCOME_UNKNOWN) from error
        finally:
            response.release()

    async def task_logs(self, task: Task, options: LogOptions) -> AsyncIterator[Sequence[LogLine]]:
        """Yield the output of a task on any node in batches, nothing if its container was removed."""
        for container in self.engine.list():
            if container.config.labels.get(TASK_ID_LABEL) == task.id:
                async with aclosing(self.engine.streams.log_batches(container.id, options)) as batches:
                    async for lines in batches:
                        yield lines
                return
        manager = self.manager()
        if manager is None or task.node_id == self.node_id:
            return
        try:
            async with (
                manager.remote_containers.container(task.node_id, task.id) as remote,
                aclosing(remote.log_batches(options)) as batches,
            ):
                async for lines in batches:
                    yield lines
        except NotFound:
            return

    async def inspect_remote(self, reference: str, registry_auth: str) -> RemoteManifest:
        """Look an image up in the swarm and in its registry, which comes first if the name includes one."""
        from_swarm = self._inspect_in_swarm(reference)
        if from_swarm is not None and not has_registry(reference):
            return from_swarm
        try:
            return await self.engine.images.inspect_remote(reference, decode_credentials(registry_auth))
        except ShoalError as error:
            if from_swarm is None:
                raise
            return replace(from_swarm, is_refused_by_registry=not isinstance(error, Unavailable))

    def _inspect_in_swarm(self, reference: str) -> RemoteManifest | None:
        manager = self.manager()
        if manager is None:
            return None
        found = find_images(manager.store.view, reference)
        if not found:
            if not has_registry(reference) and (text := lost_tag(manager.store.view, reference)):
                raise NotFound(text)
            return None
        platforms = (RemotePlatform(architecture=each.architecture, os=each.os, variant=each.variant) for each in found)
        return RemoteManifest(digest=digest_of(found), media_type=OCI_MANIFEST, platforms=tuple(platforms))
