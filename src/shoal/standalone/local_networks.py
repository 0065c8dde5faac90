"""Networks that exist only on this node: stored in DATA/networks, set up in the node's network, used by containers.

Besides the node's own networks there are copies of swarm networks that each node sets up for itself (`docker network
create --scope swarm -d macvlan`). A copy exists while a container uses it. The containers' records say which networks
they are on, so everything is restored after a crash.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import Protocol

import msgspec
import structlog

from shoal.core.networks.bridge_options import bridge_options
from shoal.core.networks.kinds import BRIDGE_DRIVER, GATEWAY_NAME, local_options, uses_plugins
from shoal.core.networks.validate import prepare_local_network
from shoal.core.standalone.local_networks import (
    addresses_of,
    attach_response,
    container_at,
    gateway_network,
    make_local_network,
    place_container,
    refuse_same_bridge,
    refuse_shared_parent,
    service_names,
    service_of,
    shares_addresses,
    taken_subnets,
    update_of,
    with_configuration,
    with_defaults,
    without_gateways,
)
from shoal.core.standalone.own_bridge import on_interface, with_routers
from shoal.core.tasks.container_config import task_name
from shoal.engine.protocol import Engine
from shoal.errors import Forbidden, InvalidArgument, NameConflict, ShoalError, Unavailable
from shoal.lib.clock import Clock
from shoal.lib.disk.set_aside import read_records
from shoal.lib.files import sync_directory, write_atomically
from shoal.lib.ids import SHORT_ID_LENGTH, Ids
from shoal.model.base import replace
from shoal.model.containers.container import TASK_ID_LABEL, Container, ContainerKind, RunStatus
from shoal.model.containers.standalone import BRIDGE, LOCAL_PREFIX
from shoal.model.netstate import OverlayService
from shoal.model.network_defaults import NetworkDefaults
from shoal.model.node_port import AttachCall, AttachResponse
from shoal.model.objects import Network, Revision, Task
from shoal.model.specs import NetworkSpec
from shoal.network.node import NodeNetwork
from shoal.standalone.plugin_networks import PluginNetworks

_log = structlog.get_logger(__name__)

# networks that are configuration, so that nothing but a user's wish removes them
KEPT = (GATEWAY_NAME, BRIDGE)
# how often to choose another subnet because the swarm took the chosen one at the same moment
MAX_CLAIMS = 20


class SwarmSubnets(Protocol):
    """The subnets of the swarm's networks."""

    def known(self) -> tuple[str, ...]:
        """Return those that this node knows without asking."""

    async def claim(self, subnets: tuple[str, ...]) -> tuple[str, ...]:
        """Keep the swarm from taking some of `LocalNetworks.subnets` from now on; return those that it has taken."""


class LocalNetworks:
    """Creates, removes and restores the networks, and attaches containers to them.

    Args:
        directory: for the network files.
        engine: the container engine.
        network: the node's network.
        plugins: talks to the plugins of networks.
        swarm: the subnets to stay away from.
        clock: the clock.
        ids: the id generator.
        defaults: the administrator's settings.
        bridge_id: id of the predefined bridge.
    """

    def __init__(
        self,
        directory: Path,
        engine: Engine,
        network: NodeNetwork,
        plugins: PluginNetworks,
        swarm: SwarmSubnets,
        clock: Clock,
        ids: Ids,
        defaults: NetworkDefaults | None = None,
        bridge_id: str = "",
    ) -> None:
        self._bridge_id = bridge_id
        self._directory = directory
        self._engine = engine
        self._network = network
        self._plugins = plugins
        self._swarm = swarm
        self._clock = clock
        self._ids = ids
        self._defaults = defaults or NetworkDefaults()
        self._known: dict[str, Network] = {}
        # the subnets of the network that is being created
        self._claimed: tuple[str, ...] = ()
        self._endpoints: dict[str, dict[str, OverlayService]] = {}
        # never held while a plugin is called, so that one that hangs doesn't hold up other networks
        self._lock = asyncio.Lock()

    async def start_up(self) -> None:
        """Restore the networks and their containers, and set them up. The engine must have started."""
        self._known = await asyncio.to_thread(self._read)
        self._endpoints = {network_id: {} for network_id in self._known}
        for container in self._engine.list():
            for network_id, service in _recorded_endpoints(container):
                if network_id in self._endpoints:
                    self._endpoints[network_id][service.service_id] = service
        await self._delete_unused_copies()
        gateway = next((each for each in self._known.values() if each.spec.name == GATEWAY_NAME), None)
        try:
            await self._network.set_egress(gateway_network(gateway) if gateway is not None else self._defaults.bridge)
        except ShoalError as error:
            _log.error("docker_gwbridge could not be set up as configured", reason=error.message)
        await self._apply()
        await self._set_up_bridge()
        await self._plugins.start_up()
        await self._plugins.release_unused(self._endpoints)

    async def _set_up_bridge(self) -> None:
        """Create, change or remove the predefined bridge as a network of its own, as the settings say.

        Raises InvalidArgument if the host has no such bridge.
        """
        held, wanted = self._known.get(self._bridge_id), self._defaults.own_bridge
        interface = bridge_options(wanted.options).host_link if wanted is not None else ""
        if wanted is not None and interface:
            link = await self._network.host_link(interface)
            if link is None or not link.is_bridge:
                raise InvalidArgument(
                    f"--bridge {interface}: this node has no such bridge: create it (ip link add {interface} type "
                    "bridge), or omit the setting"
                )
            wanted = on_interface(wanted, link.addresses)
        wanted = with_routers(wanted, self._defaults.routers) if wanted is not None else None
        if (held.spec if held is not None else None) == wanted:
            return
        if held is not None:
            if self._endpoints[held.id]:
                _log.warning("changed settings of the predefined bridge wait until its containers have stopped")
                return
            await self._delete(held)
            await self._apply()
        if wanted is not None:
            await self._make(self._bridge_id, wanted)

    def _read(self) -> dict[str, Network]:
        self._directory.mkdir(exist_ok=True, mode=0o700)
        found = read_records(self._directory.glob("*.json"), Network).values()
        return {network.id: network for network in found}

    def list(self) -> tuple[Network, ...]:
        """Return all networks, sorted by id, including copies of swarm networks."""
        return tuple(self._known[network_id] for network_id in sorted(self._known))

    def subnets(self) -> tuple[str, ...]:
        """Return the IPv4 subnets of all networks, even of those to which the host has no route, or none yet."""
        return (*(subnet for network in self.list() for subnet in taken_subnets(network)), *self._claimed)

    def find(self, reference: str) -> Network | None:
        """Return one of the node's own networks by id, name or id prefix; None if none or several match."""
        own = {network_id: network for network_id, network in self._known.items() if not _is_copy(network)}
        if reference in own:
            return own[reference]
        named = [network for network in own.values() if network.spec.name == reference]
        found = named or [network for network in own.values() if network.id.startswith(reference)]
        return found[0] if len(found) == 1 and reference else None

    def _endpoints_on(self, network_id: str) -> tuple[OverlayService, ...]:
        return tuple(self._endpoints.get(network_id, {}).values())

    async def create(self, spec: NetworkSpec) -> str:
        """Create a network and return its id.

        Raises:
            NameConflict: the name is in use.
            InvalidArgument, Forbidden, NotFound, Unimplemented, Unavailable: like `prepare_local_network`.
        """
        options = self._defaults.options.get(spec.driver or BRIDGE_DRIVER, {})
        spec = prepare_local_network(with_defaults(spec, options) if spec.name != GATEWAY_NAME else spec)
        network_id = self._ids.new_hex()
        if uses_plugins(spec):
            await self._create_with_plugins(network_id, spec)
        else:
            async with self._lock:
                self._refuse_same_name(spec)
                await self._make(network_id, spec)
        return network_id

    def _refuse_same_name(self, spec: NetworkSpec) -> None:
        if any(network.spec.name == spec.name for network in self._known.values() if not _is_copy(network)):
            raise NameConflict(f"network with name {spec.name} already exists")

    async def _create_with_plugins(self, network_id: str, spec: NetworkSpec) -> None:
        self._refuse_same_name(spec)
        try:
            async with self._plugins.creating(network_id, spec.name):
                spec, skipped = await self._plugins.prepare(network_id, with_configuration(spec, self._known.values()))
                async with self._lock:
                    self._refuse_same_name(spec)
                    network = await self._make(network_id, spec, skipped)
                await self._plugins.create(network)
        except BaseException:
            async with self._lock:
                if network_id in self._known:
                    await self._delete(self._known[network_id])
                    await self._apply()
            await self._plugins.release_unused(self._endpoints)
            raise

    async def _make(self, network_id: str, spec: NetworkSpec, skipped_gateways: Collection[int] = ()) -> Network:
        """Create a network while the lock is held. `skipped_gateways`: versions of IP. Raises like `create`."""
        spec = with_configuration(spec, self._known.values())
        refuse_shared_parent(spec, self._known.values())
        refuse_same_bridge(spec, self._known.values())
        host_link = bridge_options(spec.options).host_link if spec.driver == BRIDGE_DRIVER else ""
        existing = await self._network.host_link(host_link) if host_link else None
        if existing is not None and not existing.is_bridge:
            raise InvalidArgument(
                f"--opt: this node already has an interface {host_link}, which is no bridge: choose another name"
            )
        parent = local_options(spec).parent
        if parent and not await self._network.has_parent(parent):
            raise InvalidArgument(
                f"--opt: this node has no interface {parent}: use an existing one (ip link), or a VLAN of one, like "
                "eth0.50"
            )
        try:
            network = without_gateways(await self._choose_subnets(network_id, spec), skipped_gateways)
            if spec.name == GATEWAY_NAME:
                await self._network.set_egress(gateway_network(network))
                subnet, gateway = self._network.egress()
                network = replace(network, subnets=(subnet,), gateways=(gateway,))
            await asyncio.to_thread(self._write, network)
        finally:
            self._claimed = ()
        self._known[network.id] = network
        self._endpoints[network.id] = {}
        await self._apply()
        if not _is_copy(network) and network_id != self._bridge_id:
            self._engine.events.emit_network_event("create", network.id, spec.name, spec.driver)
        _log.info("network created", name=spec.name, network_id=network.id, subnets=network.subnets)
        return network

    async def _choose_subnets(self, network_id: str, spec: NetworkSpec) -> Network:
        """Return a new network with its subnets claimed. Unless they were requested, the swarm has none of them."""
        avoided = {*await self._network.routed_subnets(), *self._swarm.known()}
        now_ns, pools = self._clock.now_ns(), self._defaults.pools
        for _ in range(MAX_CLAIMS):
            network = make_local_network(network_id, spec, self._known.values(), sorted(avoided), now_ns, pools)
            if taken_subnets(network) == self._claimed:
                return network
            self._claimed = taken_subnets(network)
            avoided.update(await self._swarm.claim(self._claimed))
        raise Unavailable("the swarm's new networks took every subnet that this node chose: try again, or use --subnet")

    def _write(self, network: Network) -> None:
        write_atomically(self._directory / f"{network.id}.json", msgspec.json.encode(network))
        sync_directory(self._directory)

    async def remove(self, network: Network) -> None:
        """Remove a network. Raises Forbidden if a running container or another network uses it."""
        name = network.spec.name
        if network.id == self._bridge_id:
            raise Forbidden(f"{name} is a pre-defined network and cannot be removed")
        async with self._lock:
            if network.spec.config_only and any(_takes_from(each, name) for each in self._known.values()):
                raise Forbidden(f'configuration network "{name}" is in use')
            self._forget_exited(network.id)
            if self._endpoints.get(network.id):
                raise Forbidden(
                    f"error while removing network: network {name} id {network.id} has active endpoints: "
                    f"{', '.join(sorted(each.endpoints[0].name for each in self._endpoints_on(network.id)))}"
                )
            if name == GATEWAY_NAME:
                await self._network.set_egress(self._defaults.bridge)
            await self._delete(network)
            await self._apply()
        await self._plugins.release_unused(self._endpoints)

    def _forget_exited(self, network_id: str) -> None:
        """Release the attachments of containers that have exited, whose agent is about to do so."""
        ended = {each.id[:SHORT_ID_LENGTH] for each in self._engine.list() if each.state.status == RunStatus.EXITED}
        for task_id in [each for each in self._endpoints.get(network_id, {}) if each.rpartition("-")[2] in ended]:
            del self._endpoints[network_id][task_id]

    async def prune(self, is_wanted: Callable[[Network], bool]) -> tuple[str, ...]:
        """Remove the node's own unused networks that `is_wanted` selects; return their names.

        Configuration networks and docker_gwbridge are kept.
        """
        removed = []
        async with self._lock:
            for network in self.list():
                is_kept = network.spec.config_only or network.spec.name in KEPT or _is_copy(network)
                if not is_kept and not self._endpoints[network.id] and is_wanted(network):
                    await self._delete(network)
                    removed.append(network.spec.name)
            if removed:
                await self._apply()
        await self._plugins.release_unused(self._endpoints)
        return tuple(sorted(removed))

    async def _delete(self, network: Network) -> None:
        path = self._directory / f"{network.id}.json"
        await asyncio.to_thread(path.unlink, missing_ok=True)
        self._known.pop(network.id, None)
        self._endpoints.pop(network.id, None)
        if not _is_copy(network) and network.id != self._bridge_id:
            self._engine.events.emit_network_event("destroy", network.id, network.spec.name, network.spec.driver)
        _log.info("network removed", name=network.spec.name, network_id=network.id)

    async def _delete_unused_copies(self) -> None:
        """Remove copies of swarm networks that no container uses."""
        for network in self.list():
            if _is_copy(network) and not self._endpoints[network.id]:
                await self._delete(network)

    async def attach(self, network: Network, call: AttachCall) -> AttachResponse:
        """Attach a container. Raises InvalidArgument, Conflict (address in use), Forbidden (not for containers)."""
        if network.spec.config_only:
            raise Forbidden(
                f"configuration network {network.spec.name} can't be used by containers: refer to it with --config-from"
            )
        if network.spec.name == GATEWAY_NAME:
            raise Forbidden(f"{GATEWAY_NAME}: containers are connected automatically if they need it")
        async with self._lock:
            response = await self._attach(network, call, "", ())
        if not uses_plugins(network.spec):
            return response
        try:
            response = await self._plugins.attach(network, call, response)
            async with self._lock:
                self._endpoints[network.id][response.task_id] = container_at(network, call, response.addresses)[1]
                await self._apply()
        except BaseException:
            await self.release((response.task_id,))
            raise
        return response

    async def attach_to_copy(self, attached: AttachResponse, call: AttachCall) -> AttachResponse:
        """Attach a standalone container to this node's copy of a swarm network. Raises like `create`."""
        return await self._attach_to_copy(attached.network_id, attached.spec, call, attached.task_id, ())

    async def join(self, task: Task, revision: Revision) -> tuple[AttachResponse, ...]:
        """Attach a task to this node's copies of swarm networks. Raises like `create`."""
        responses = []
        for attachment in task.attachments:
            if attachment.spec is not None:
                name = task_name(revision.spec.name, task)
                call = AttachCall(network=attachment.network_id, container_id="", name=name)
                configs = (
                    each for each in revision.spec.task_template.networks if each.target == attachment.network_id
                )
                names = service_names(revision.spec.name, (alias for each in configs for alias in each.aliases))
                response = await self._attach_to_copy(attachment.network_id, attachment.spec, call, task.id, names)
                responses.append(response)
        return tuple(responses)

    async def leave(self, task_id: str) -> None:
        """Release a task's attachments, if it has any."""
        if any(task_id in endpoints for endpoints in self._endpoints.values()):
            await self.release((task_id,))

    async def _attach_to_copy(
        self, network_id: str, spec: NetworkSpec | None, call: AttachCall, task_id: str, names: tuple[str, ...]
    ) -> AttachResponse:
        async with self._lock:
            network = self._known.get(network_id) or await self._make(network_id, spec or NetworkSpec())
            try:
                return await self._attach(network, call, task_id, names)
            except BaseException:
                await self._delete_unused_copies()
                raise

    async def _attach(self, network: Network, call: AttachCall, task_id: str, names: tuple[str, ...]) -> AttachResponse:
        endpoints = self._endpoints[network.id]
        if task_id in endpoints:
            return attach_response(network, task_id, addresses_of(network, endpoints[task_id]))
        sharing = (each for each in self._known.values() if shares_addresses(network, each))
        held = [service for each in sharing for service in self._endpoints_on(each.id)]
        response, service = place_container(network, call, held, task_id, names)
        endpoints[response.task_id] = service
        await self._apply()
        return response

    async def release(self, task_ids: Sequence[str]) -> tuple[str, ...]:
        """Release attachments; return the remaining ones of standalone containers."""
        async with self._lock:
            gone = False
            for endpoints in self._endpoints.values():
                for task_id in task_ids:
                    gone = endpoints.pop(task_id, None) is not None or gone
            if gone:
                await self._delete_unused_copies()
                await self._apply()
        if any(task_id.startswith(LOCAL_PREFIX) for task_id in task_ids):
            await self._plugins.release_unused(self._endpoints)
        return tuple(id_ for endpoints in self._endpoints.values() for id_ in endpoints if id_.startswith(LOCAL_PREFIX))

    async def forget_swarm(self) -> None:
        """Remove all copies of swarm networks after the node has left the swarm."""
        async with self._lock:
            for network in self.list():
                if _is_copy(network):
                    await self._delete(network)
            await self._apply()

    async def _apply(self) -> None:
        updates = (
            update_of(network, self._endpoints[network.id].values(), self._defaults.allows_direct_routing)
            for network in self._known.values()
            if not network.spec.config_only and network.spec.name != GATEWAY_NAME
        )
        await self._network.set_local_networks(tuple(updates))


def _is_copy(network: Network) -> bool:
    return network.spec.scope == "swarm"


def _takes_from(network: Network, name: str) -> bool:
    return network.spec.config_from is not None and network.spec.config_from.network == name


def _recorded_endpoints(container: Container) -> Iterator[tuple[str, OverlayService]]:
    """Yield the networks in a container's record, with its endpoint on each."""
    for each in container.config.standalone.attachments:
        aliases = (container.id[:SHORT_ID_LENGTH], *each.aliases)
        yield each.network_id, service_of(each.task_id, container.config.name, each.addresses, aliases)
    task_id = container.config.labels.get(TASK_ID_LABEL, "")
    if container.config.kind is ContainerKind.TASK and task_id and container.state.status != RunStatus.EXITED:
        for joined in container.config.networks:
            name = container.config.name
            yield joined.network_id, service_of(task_id, name, joined.addresses, (), joined.aliases)
