"""The network of a standalone container: what it needs while it runs, and what is recorded about it.

A container on `bridge` gets the same egress and published ports as tasks. Containers on `host` or `none`, or in another
container's network namespace, need nothing here.
"""

from __future__ import annotations

import socket
from collections.abc import Collection, Iterable, Sequence
from typing import Protocol

import structlog

from shoal.core.containers.hosts import with_host_gateway
from shoal.core.networks.endpoint_options import refuse_same_interfaces, turns_ipv6_off
from shoal.core.standalone.links import address_on_bridge, link_environment, link_host
from shoal.core.standalone.network import (
    attachment_of,
    check_connection,
    endpoint_of,
    identified,
    is_taken,
    joined_networks,
    sandbox_request,
    split_direct_ports,
    wanted_ports,
    without_repetitions,
)
from shoal.core.standalone.request_network import HOST_LINK
from shoal.engine.protocol import Engine
from shoal.errors import Conflict, Forbidden, InvalidArgument, NotFound, ShoalError, Unavailable
from shoal.lib.locks import SharedLock
from shoal.model.base import replace
from shoal.model.containers.container import (
    HOST_NETWORK,
    RESOLVER_ADDRESS,
    Amendment,
    Container,
    ContainerConfig,
    ContainerKind,
    RunStatus,
)
from shoal.model.containers.standalone import (
    BRIDGE,
    CONTAINER_PREFIX,
    HOST,
    NONE,
    EndpointRequest,
    PortRequest,
    StandaloneConfig,
    SwarmAttachment,
)
from shoal.model.netstate import HostPort, JoinedNetwork, Sandbox, SandboxRequest
from shoal.model.network_defaults import NetworkDefaults
from shoal.model.node_port import AttachCall, AttachResponse
from shoal.network.free_ports import ALLOCATED, find_free_port, why_taken

_log = structlog.get_logger(__name__)

# ids of containers, unlike those of tasks
EVERYWHERE = "0.0.0.0"  # noqa: S104 - shown to users, not used for listening


SHARED_NETWORK = (
    "container sharing network namespace with another container or host cannot be connected to any other network"
)
NO_NETWORK = "container cannot be connected to multiple networks with one of the networks in private (none) mode"


class StandaloneNetwork(Protocol):
    """The node's network, as standalone containers use it."""

    async def attach(self, request: SandboxRequest) -> Sandbox:
        """Create a namespace, or change an existing one to match the request."""

    async def detach(self, task_id: str) -> None:
        """Remove a namespace if it exists."""

    def sandboxes(self) -> tuple[str, ...]:
        """Return the ids that have a namespace."""

    def standalone_sandboxes(self) -> tuple[str, ...]:
        """Return those of them that belong to no task."""

    def published_ports(self) -> frozenset[tuple[str, int]]:
        """Return the ports (protocol, number) that the swarm publishes on every node."""

    def host_address(self) -> str:
        """Return the address at which containers reach this node itself."""

    def egress(self) -> tuple[str, str]:
        """Return the subnet of the predefined bridge, and its gateway."""


class SwarmNetworks(Protocol):
    """Access of standalone containers to networks of the node and of the swarm."""

    def find(self, reference: str) -> JoinedNetwork | None:
        """Return the id and name of a network, given by either or by an id prefix; None if this node doesn't know."""

    async def attach(self, call: AttachCall) -> AttachResponse:
        """Request an attachment to a network; returns once the node knows the network."""

    async def release(self, task_ids: Sequence[str]) -> tuple[str, ...]:
        """Release attachments; return those that remain."""


class ContainerNetwork:
    """Connects standalone containers to their networks.

    Args:
        engine: has the containers, and stores their attachments.
        network: the node's network.
        swarm: networks of the swarm.
        defaults: the administrator's settings.
    """

    def __init__(
        self, engine: Engine, network: StandaloneNetwork, swarm: SwarmNetworks, defaults: NetworkDefaults | None = None
    ) -> None:
        self._engine = engine
        self._network = network
        self._swarm = swarm
        self._defaults = defaults or NetworkDefaults()
        # covers requesting an attachment and recording it, so that `sweep` finds only those that nobody recorded
        self._lock = SharedLock()
        self._may_hold_strays = True

    async def attach(self, container: Container) -> ContainerConfig:
        """Set up the network of a starting container; return its config with the result.

        Raises:
            Conflict: the container whose network it shares isn't running.
            ShoalError: a port is in use.
            Unavailable: the node's network refuses.
        """
        config = container.config
        standalone = config.standalone
        own = ("127.0.0.1",) if standalone.network_mode == HOST else self._host_gateways()
        config = replace(config, hosts=with_host_gateway(config.hosts, own))
        if standalone.network_mode == HOST:
            return replace(config, network_namespace=HOST_NETWORK, hostname=config.hostname or socket.gethostname())
        if standalone.network_mode.startswith(CONTAINER_PREFIX):
            return self._shared(config, standalone)
        standalone = self._identify(standalone)
        ports = () if standalone.is_on_none else self._settle_ports(container, standalone)
        config = replace(config, host_ports=ports, standalone_config=standalone)
        if standalone.attachments:
            # left over from a run that ended in a crash
            await self._release(standalone.attachments)
            config = replace(config, standalone_config=replace(standalone, attachments=()))
        on_own_bridge = standalone.is_on_bridge and self._defaults.own_bridge is not None
        for endpoint in (*((standalone.bridge,) if on_own_bridge else ()), *standalone.endpoints):
            config = await self._join(container, config, endpoint)
        config = await self._connect(container, self._linked(config))
        self._emit("connect", container.id, config.networks)
        return config

    def _host_gateways(self) -> tuple[str, ...]:
        """Return the node's addresses on the predefined bridge."""
        bridge = self._swarm.find(BRIDGE) if self._defaults.own_bridge is not None else None
        gateways = tuple(filter(None, bridge.gateways)) if bridge is not None else ()
        return gateways or (self._network.host_address(),)

    async def connect(self, container: Container, endpoint: EndpointRequest) -> None:
        """Connect a container to another network, immediately if it is running.

        One that isn't running may already be meant for the network: its settings there are replaced.

        Raises:
            InvalidArgument: its network mode doesn't allow it.
            Forbidden: it is already connected.
            NotFound, Conflict, Unavailable: the leader or the node's network refuses.
        """
        config, is_running = container.config, container.state.status == RunStatus.RUNNING
        standalone = self._identify(config.standalone)
        endpoint = identified(endpoint, self._swarm.find(endpoint.network))
        if endpoint.network_name == HOST and _is_idle_on_host(container):
            return
        has_no_network = not (standalone.endpoints or standalone.is_on_bridge or standalone.is_on_none)
        if endpoint.network_name == NONE == standalone.network_mode and has_no_network:
            # undoes `disconnect`
            change = Amendment(config=replace(config, standalone_config=replace(standalone, on_bridge=None)))
            await self._engine.changes.amend(container.id, change)
            return
        check_connection(endpoint)
        _check_mode(standalone)
        is_bridge = endpoint.network_name == BRIDGE
        known = standalone.bridge if is_bridge and standalone.is_on_bridge else endpoint_of(standalone, _key(endpoint))
        if known is not None and is_running:
            name, held = container.config.name, attachment_of(standalone, _key(endpoint))
            if held is not None and not held.is_local:
                raise Forbidden(f"{name} is already attached to network {endpoint.network}")
            raise Forbidden(f"endpoint with name {name} already exists in network {endpoint.network}")
        others = tuple(each for each in standalone.endpoints if each != known)
        refuse_same_interfaces(each.link for each in (*others, *(() if is_bridge else (standalone.bridge,)), endpoint))
        if is_bridge:
            standalone = replace(standalone, bridge=endpoint, on_bridge=True)
        else:
            endpoints = tuple(endpoint if each == known else each for each in standalone.endpoints)
            standalone = replace(standalone, endpoints=endpoints if known is not None else (*endpoints, endpoint))
        config = replace(config, standalone_config=standalone)
        if not is_running:
            await self._engine.changes.amend(container.id, Amendment(config=config))
            return
        needs_no_attachment = is_bridge and self._defaults.own_bridge is None
        joined = config if needs_no_attachment else await self._join(container, config, endpoint)
        try:
            connected = await self._connect(container, joined)
        except BaseException:
            await self._engine.changes.amend(container.id, Amendment(config=container.config))
            if not needs_no_attachment:
                await self._release(joined.standalone.attachments[-1:])
            raise
        await self._engine.changes.amend(container.id, Amendment(config=connected))
        self._emit("connect", container.id, (each for each in connected.networks if each not in config.networks))

    async def disconnect(self, container: Container, network: str, is_forced: bool = False) -> None:
        """Disconnect a container from a network, immediately if it is running.

        Raises:
            NotFound: there is no such network. With `is_forced` one that was removed meanwhile is enough.
            Forbidden: the container isn't connected to it.
        """
        config = container.config
        standalone = config.standalone
        found = self._swarm.find(network)
        if found is not None and found.name == HOST and _is_idle_on_host(container):
            return
        if standalone.network_mode == HOST:
            raise Forbidden(
                "cannot disconnect container from host network - container was created in host network mode"
            )
        key = found.network_id if found is not None else network
        is_bridge = found is not None and found.name == BRIDGE
        if found is not None and found.name == NONE and standalone.is_on_none:
            # from now on it can be connected to others
            change = Amendment(config=replace(config, standalone_config=replace(standalone, on_bridge=False)))
            await self._engine.changes.amend(container.id, change)
            return
        endpoint = endpoint_of(standalone, key) or endpoint_of(standalone, network)
        attachment = attachment_of(standalone, key)
        if endpoint is None and not (is_bridge and standalone.is_on_bridge):
            if found is None and not is_forced:
                raise NotFound(f"network {network} not found")
            raise Forbidden(f"container {container.id} is not connected to network {network}")
        endpoints = tuple(each for each in standalone.endpoints if each != endpoint)
        attachments = tuple(each for each in standalone.attachments if each != attachment)
        standalone = replace(standalone, endpoints=endpoints, attachments=attachments)
        config = replace(config, standalone_config=replace(standalone, on_bridge=False) if is_bridge else standalone)
        if container.state.status == RunStatus.RUNNING:
            config = await self._connect(container, config)
        await self._engine.changes.amend(container.id, Amendment(config=config))
        if attachment is not None:
            await self._release((attachment,))
        kept = {each.name for each in config.networks}
        self._emit("disconnect", container.id, (each for each in container.config.networks if each.name not in kept))

    def identify(self, config: ContainerConfig) -> ContainerConfig:
        """Return a config that says which networks and linked containers its references stand for.

        Raises InvalidArgument for a link to a container that doesn't exist.
        """
        if config.kind is ContainerKind.TASK:
            return config
        links = []
        for link in config.standalone.links:
            try:
                other = self._engine.get(link.name)
            except NotFound as error:
                raise InvalidArgument(f"could not get container for {link.name}: {error.message}") from None
            while other.config.kind is ContainerKind.STANDALONE and other.config.standalone.network_mode.startswith(
                CONTAINER_PREFIX
            ):
                # it has the addresses of another one
                other = self._engine.get(other.config.standalone.network_mode.removeprefix(CONTAINER_PREFIX))
            if other.config.kind is ContainerKind.STANDALONE and other.config.standalone.network_mode == HOST:
                raise InvalidArgument(HOST_LINK)
            links.append(replace(link, container_id=other.id, name=other.config.name))
        return replace(config, standalone_config=replace(self._identify(config.standalone), links=tuple(links)))

    def _linked(self, config: ContainerConfig) -> ContainerConfig:
        """Return the config of a starting container with what it gets to know about linked ones.

        Raises:
            Unavailable: one of them isn't running, possibly because it hasn't been started with the daemon yet.
            ShoalError: one of them isn't on the predefined bridge.
        """
        hosts: list[str] = []
        environment: list[str] = []
        for link in config.standalone.links:
            try:
                other = self._engine.get(link.container_id)
            except NotFound:
                continue
            if other.state.status != RunStatus.RUNNING:
                raise Unavailable(
                    f"Cannot link to a non running container: /{other.config.name} AS /{config.name}/{link.alias}"
                )
            if not address_on_bridge(other):
                raise ShoalError(f"Cannot link to /{other.config.name}, as it does not belong to the default network")
            image = self._engine.images.get(other.image_id)
            hosts.append(link_host(other, link.alias))
            environment += link_environment(config.name, other, link.alias, image.env, image.exposed_ports)
        return replace(config, link_hosts=tuple(hosts), link_env=tuple(environment))

    async def remove_link(self, container: Container, alias: str) -> None:
        """Remove one of a container's links. Raises NotFound."""
        standalone = container.config.standalone
        links = tuple(link for link in standalone.links if link.alias != alias)
        if links == standalone.links:
            raise NotFound(f"Cannot get parent /{container.config.name} for name /{container.config.name}/{alias}")
        await self._engine.changes.amend(
            container.id,
            Amendment(config=replace(container.config, standalone_config=replace(standalone, links=links))),
        )
        await self.update_linking("", container.id)
        if container.state.status == RunStatus.RUNNING and container.id in self._network.sandboxes():
            await self._network.attach(self._request(container.id, self._engine.get(container.id).config))

    async def update_linking(self, container_id: str, linking_id: str = "") -> None:
        """Tell running containers that link to a container its new address.

        Args:
            container_id: the container with the address.
            linking_id: a container that is told in any case.
        """
        for other in self._engine.list():
            links = other.config.standalone.links if other.state.status == RunStatus.RUNNING else ()
            if other.id == linking_id or any(link.container_id == container_id for link in links):
                known = {each.id: each for each in self._engine.list() if address_on_bridge(each)}
                lines = (
                    link_host(known[link.container_id], link.alias) for link in links if link.container_id in known
                )
                await self._engine.changes.amend(
                    other.id, Amendment(config=replace(other.config, link_hosts=tuple(lines)))
                )

    def _identify(self, standalone: StandaloneConfig) -> StandaloneConfig:
        named = (identified(each, self._swarm.find(each.network)) for each in standalone.endpoints)
        bridge = identified(standalone.bridge, self._swarm.find(standalone.bridge.network))
        return replace(standalone, endpoints=without_repetitions(named), bridge=bridge)

    def _emit(self, action: str, container_id: str, networks: Iterable[JoinedNetwork]) -> None:
        for network in networks:
            self._engine.events.emit_network_event(
                action, network.network_id, network.name, network.driver, container=container_id
            )

    async def leave_swarm(self, container: Container) -> None:
        """Disconnect a container from all networks of a swarm that the node leaves."""
        standalone = container.config.standalone
        of_swarm = tuple(each for each in standalone.attachments if not each.is_local)
        if not of_swarm:
            return
        own = tuple(each for each in standalone.attachments if each.is_local)
        left = [endpoint_of(standalone, each.network_id) for each in of_swarm]
        endpoints = tuple(each for each in standalone.endpoints if each not in left)
        config = replace(container.config, standalone_config=replace(standalone, attachments=own, endpoints=endpoints))
        if container.state.status == RunStatus.RUNNING:
            config = await self._connect(container, config)
        await self._engine.changes.amend(container.id, Amendment(config=config))
        await self._release(of_swarm)

    async def _join(self, container: Container, config: ContainerConfig, endpoint: EndpointRequest) -> ContainerConfig:
        """Request an attachment and record it; return the config with it."""
        standalone = config.standalone
        call = AttachCall(
            network=endpoint.network,
            container_id=container.id,
            name=config.name,
            aliases=tuple(dict.fromkeys((*endpoint.aliases, *((config.hostname,) if config.hostname else ())))),
            addresses=endpoint.addresses,
            without_ipv6=turns_ipv6_off(config.sysctls, endpoint.link),
            mac_address=endpoint.link.mac_address,
            driver_options=endpoint.driver_options,
        )
        async with self._lock.take(alone=False):
            response = await self._swarm.attach(call)
            attachment = SwarmAttachment(
                task_id=response.task_id,
                network_id=response.network_id,
                network_name=response.network_name,
                addresses=response.addresses,
                aliases=endpoint.aliases,
                internal=response.internal,
                driver=response.driver,
                link=replace(
                    endpoint.link, plugin=response.plugin, mac_address=response.mac_address or call.mac_address
                ),
                priority=endpoint.priority,
            )
            config = replace(
                config, standalone_config=replace(standalone, attachments=(*standalone.attachments, attachment))
            )
            await self._engine.changes.amend(container.id, Amendment(config=config))
        return config

    async def _release(self, attachments: Sequence[SwarmAttachment]) -> None:
        if attachments:
            try:
                await self._swarm.release([each.task_id for each in attachments])
            except ShoalError as error:
                self._may_hold_strays = True
                _log.info("will release network attachments later", reason=error.message)

    async def sweep(self) -> None:
        """Release attachments that no container has, left by a crash or by a leader that didn't answer."""
        if not self._may_hold_strays:
            return
        async with self._lock.take(alone=True):
            try:
                held = await self._swarm.release(())
                known = {each.task_id for owner in self._engine.list() for each in owner.config.standalone.attachments}
                strays = sorted(set(held) - known)
                if strays:
                    await self._swarm.release(strays)
                    _log.info("released network attachments that no container has", count=len(strays))
                self._may_hold_strays = False
            except ShoalError as error:
                _log.info("will look for unused network attachments later", reason=error.message)

    def _request(self, container_id: str, config: ContainerConfig) -> SandboxRequest:
        return sandbox_request(container_id, config, self._defaults.has_bridge)

    async def _connect(self, container: Container, config: ContainerConfig) -> ContainerConfig:
        request = self._request(container.id, config)
        sandbox = await self._network.attach(request)
        return replace(
            config,
            network_namespace=sandbox.path,
            addresses=sandbox.addresses,
            networks=joined_networks(config, sandbox, self._network.egress()[1], self._defaults.has_bridge),
            resolver_address=RESOLVER_ADDRESS if request.overlays else "",
        )

    def _shared(self, config: ContainerConfig, standalone: StandaloneConfig) -> ContainerConfig:
        other = self._engine.get(standalone.network_mode.removeprefix(CONTAINER_PREFIX))
        if other.config.name == config.name:
            raise InvalidArgument("cannot join own network")
        if other.state.status != RunStatus.RUNNING:
            raise Conflict(f"cannot join network of a non running container: {other.id}")
        theirs = other.config
        path = theirs.network_namespace
        return replace(
            config,
            network_namespace=f"/proc/{other.state.pid}/ns/net" if path is None else path,
            hostname=theirs.hostname or other.id[:12],
            addresses=theirs.addresses,
            hosts=theirs.hosts,
            resolver_address=theirs.resolver_address,
            dns_nameservers=theirs.dns_nameservers,
            dns_search=theirs.dns_search,
            dns_options=theirs.dns_options,
        )

    def _settle_ports(self, container: Container, standalone: StandaloneConfig) -> tuple[HostPort, ...]:
        """Return the ports to publish, choosing numbers where none were given.

        Raises ShoalError with Docker's message.
        """
        exposed = self._engine.images.of_container(container.image_id).exposed_ports if standalone.publish_all else ()
        taken = [
            HostPort(protocol=protocol, published_port=number, target_port=0)
            for protocol, number in self._network.published_ports()
        ]
        for other in self._engine.list():
            if other.id != container.id and (other.state.status == RunStatus.RUNNING or other.state.restarting):
                taken += other.config.host_ports
        settled = []
        found = (self._swarm.find(endpoint.network_id or endpoint.network) for endpoint in standalone.endpoints)
        named = [each for each in found if each is not None]
        requested = next((each.publish_at for each in named if each.publish_at), "")
        wanted, direct = split_direct_ports(wanted_ports(standalone, exposed), () if standalone.is_on_bridge else named)
        for port in wanted:
            if not port.host_ip and not port.host_address and port.ip_version != 6:
                port = replace(port, host_address=requested or self._defaults.publish_at)
            made, reason = self._settle_port(port, taken)
            if reason:
                where = f"{made.host_address or EVERYWHERE}:{made.published_port}"
                raise ShoalError(
                    "failed to set up container networking: driver failed programming external connectivity on "
                    f"endpoint {container.config.name} ({container.id}): Bind for {where} failed: {reason}"
                )
            taken.append(made)
            settled.append(made)
        return (*settled, *direct)

    @staticmethod
    def _settle_port(port: PortRequest, taken: Collection[HostPort]) -> tuple[HostPort, str]:
        """Return a port with the first free number, and the reason if there is none (otherwise empty)."""
        made = HostPort(
            protocol=port.protocol,
            published_port=0,
            target_port=port.target_port,
            host_address=port.host_address,
            ip_version=port.ip_version,
        )
        if not port.published_port:
            made = replace(made, published_port=find_free_port(port.protocol))
            while is_taken(made, taken):
                made = replace(made, published_port=find_free_port(port.protocol))
            return made, ""
        reason = ""
        for number in range(port.published_port, max(port.published_port, port.last_port) + 1):
            made = replace(made, published_port=number)
            reason = ALLOCATED if is_taken(made, taken) else why_taken(made.protocol, number, made.host_address)
            if not reason:
                break
        return made, reason

    async def detach(self, container_id: str) -> None:
        """Remove the network of a container that has exited."""
        config = self._engine.get(container_id).config
        if container_id in self._network.sandboxes():
            await self._network.detach(container_id)
            self._emit("disconnect", container_id, config.networks)
        if config.kind is ContainerKind.STANDALONE and config.standalone.attachments:
            bare = replace(config, standalone_config=replace(config.standalone, attachments=()))
            await self._engine.changes.amend(container_id, Amendment(config=bare))
            await self._release(config.standalone.attachments)

    async def remove_strays(self, known: Collection[str]) -> None:
        """Remove namespaces of containers that no longer exist, left by a killed daemon."""
        for sandbox_id in self._network.standalone_sandboxes():
            if sandbox_id not in known:
                _log.info("removing the namespace of a removed container", container=sandbox_id)
                await self._network.detach(sandbox_id)


def _key(endpoint: EndpointRequest) -> str:
    return endpoint.network_id or endpoint.network


def _is_idle_on_host(container: Container) -> bool:
    """Whether a container uses the host's network whenever it starts, but doesn't run now.

    Portainer disconnects a stopped container from all its networks in order to recreate it, and connects it again if
    that fails. For the host's network, neither changes anything, as in Docker.
    """
    return container.config.standalone.network_mode == HOST and container.state.status != RunStatus.RUNNING


def _check_mode(standalone: StandaloneConfig) -> None:
    if standalone.network_mode == HOST or standalone.network_mode.startswith(CONTAINER_PREFIX):
        raise InvalidArgument(SHARED_NETWORK)
    if standalone.is_on_none:
        raise InvalidArgument(NO_NETWORK)
