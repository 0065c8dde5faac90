"""What this node holds of plugins for its own networks: subnets, addresses and endpoints.

Each is recorded as soon as it may exist. `release_unused` returns whatever no network or container has any more, so the
same code undoes a failed request, follows a removal, and cleans up after a killed daemon.
"""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping
from pathlib import Path

import msgspec
import structlog

from shoal.core.containers.plugins import IPAM_DRIVER, NETWORK_DRIVER
from shoal.core.networks.kinds import NO_IPAM, has_own_addresses, is_plugin
from shoal.engine.plugins.client import PluginClient, PluginRefusal
from shoal.engine.plugins.ipam_driver import FOR_GATEWAY, GATEWAY, MAC_OPTION, IpamDriver
from shoal.engine.plugins.network_driver import NetworkDriver
from shoal.engine.plugins.node_plugins import NodePlugins
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.addresses import version_of
from shoal.lib.disk.set_aside import read_records
from shoal.lib.files import write_atomically
from shoal.lib.ids import Ids
from shoal.lib.locks import NamedLocks
from shoal.model.base import Struct, replace
from shoal.model.node_port import AttachCall, AttachResponse
from shoal.model.objects import Network
from shoal.model.specs import IPAMPool, NetworkSpec

_log = structlog.get_logger(__name__)

# what Docker calls the addresses of one node that it manages itself
LOCAL_SPACE = "LocalDefault"
EVERYTHING = {4: "0.0.0.0/0", 6: "::/0"}


class _Lease(Struct):
    """An address of an IPAM plugin, and the subnet that it is from."""

    subnet: str
    address: str


class _Endpoint(Struct):
    """What an attachment holds. `endpoint_id` is empty until the network's driver has been asked."""

    endpoint_id: str = ""
    leases: tuple[_Lease, ...] = ()


class _Record(Struct):
    """What a network holds.

    `driver`: empty until it has been asked to create the network. `ipam_driver`: empty if there is no such plugin.
    `pool_ids`: by subnet. `leases`: of gateways and reserved addresses. `endpoints`: by the id of the attachment.
    """

    name: str
    driver: str = ""
    ipam_driver: str = ""
    address_space: str = LOCAL_SPACE
    pool_ids: dict[str, str] = {}
    leases: tuple[_Lease, ...] = ()
    endpoints: dict[str, _Endpoint] = {}


class PluginNetworks:
    """Requests raise ShoalError, and are to be followed by `release_unused` if they do.

    Args:
        directory: for a record of each network.
        plugins: those of this node.
        namespace_of: returns the file of a container's network namespace.
        ids: the id generator.
    """

    def __init__(self, directory: Path, plugins: NodePlugins, namespace_of: Callable[[str], Path], ids: Ids) -> None:
        self._directory = directory
        self._plugins = plugins
        self._namespace_of = namespace_of
        self._ids = ids
        self._records: dict[str, _Record] = {}
        # by network, around all calls for it, so that a plugin sees an address returned before it is used again
        self._locks = NamedLocks()
        self._being_created: set[str] = set()
        # networks from before this daemon started, whose IPAM plugin hasn't been asked since
        self._restored: set[str] = set()
        plugins.users.append(self)

    async def start_up(self) -> None:
        """Read the records."""
        records = await asyncio.to_thread(read_records, self._directory.glob("*.json"), _Record)
        self._records = {path.stem: record for path, record in records.items()}
        self._restored = set(self._records)

    def uses(self, plugin: str) -> list[str]:
        """Name the networks that need a plugin."""
        names = {plugin, plugin.removesuffix(":latest")}
        return [f"network {each.name}" for each in self._records.values() if names & {each.driver, each.ipam_driver}]

    async def on_start(self, client: PluginClient) -> None:
        """Do nothing: as with Docker, plugins remember their networks themselves."""

    async def _save(self, network_id: str, **changes: object) -> None:
        record = self._records[network_id] = replace(self._records[network_id], **changes)
        self._directory.mkdir(exist_ok=True, mode=0o700)
        await asyncio.to_thread(write_atomically, self._directory / f"{network_id}.json", msgspec.json.encode(record))

    async def _driver(self, name: str, is_expected: bool = True) -> NetworkDriver:
        return NetworkDriver(await self._plugins.client(name, NETWORK_DRIVER, is_expected))

    async def _ipam(self, name: str, is_expected: bool = True) -> IpamDriver:
        return IpamDriver(await self._plugins.client(name, IPAM_DRIVER, is_expected))

    # -- networks

    @contextlib.asynccontextmanager
    async def creating(self, network_id: str, name: str) -> AsyncIterator[None]:
        """Keep what `prepare` and `create` obtain for a network, although it doesn't exist yet."""
        self._being_created.add(network_id)
        self._records[network_id] = _Record(name=name)
        try:
            async with self._locks[network_id]:
                yield
        finally:
            self._being_created.discard(network_id)

    async def prepare(self, network_id: str, spec: NetworkSpec) -> tuple[NetworkSpec, frozenset[int]]:
        """Return a new network's spec with the subnets of its IPAM plugin, and the versions that need no gateway."""
        skipped: frozenset[int] = frozenset()
        if is_plugin(spec.driver):
            skipped = await (await self._driver(spec.driver, is_expected=False)).unwanted_gateways(spec)
            skipped -= {version_of(pool.gateway) for pool in spec.ipam.config if pool.gateway}
        if has_own_addresses(spec):
            return spec, skipped
        if spec.ipam.driver == NO_IPAM:
            await self._save(network_id, address_space=NO_IPAM)
            pools = [IPAMPool(subnet=EVERYTHING[version]) for version, _ in _wanted_pools(spec)]
        else:
            ipam = await self._ipam(spec.ipam.driver, is_expected=False)
            await self._save(network_id, ipam_driver=spec.ipam.driver, address_space=await ipam.address_space())
            pools = [
                await self._lease_pool(network_id, ipam, spec, version, requested, needs_gateway=version not in skipped)
                for version, requested in _wanted_pools(spec)
            ]
        return replace(spec, ipam=replace(spec.ipam, config=tuple(pools))), skipped

    async def _lease_pool(
        self,
        network_id: str,
        ipam: IpamDriver,
        spec: NetworkSpec,
        version: int,
        requested: IPAMPool,
        needs_gateway: bool,
    ) -> IPAMPool:
        record = self._records[network_id]
        pool = await ipam.request_pool(record.address_space, requested, version == 6, spec.ipam.options)
        await self._save(network_id, pool_ids={**record.pool_ids, pool.pool: pool.pool_id})

        async def lease(address: str, options: Mapping[str, str]) -> str:
            address = _bare(await ipam.request_address(pool.pool_id, address, options))
            leases = (*self._records[network_id].leases, _Lease(subnet=pool.pool, address=address))
            await self._save(network_id, leases=leases)
            return address

        gateway = "" if requested.gateway else _bare(pool.data.get(GATEWAY, ""))
        if needs_gateway and not gateway:
            gateway = await lease(requested.gateway, FOR_GATEWAY)
        for address in requested.auxiliary_addresses.values():
            # one outside the range for containers needs no protection, and plugins may refuse it
            if not requested.ip_range or ipaddress.ip_address(address) in ipaddress.ip_network(requested.ip_range):
                await lease(address, {})
        return replace(requested, subnet=pool.pool, gateway=gateway)

    async def create(self, network: Network) -> None:
        """Tell a network's driver about it, if that is a plugin."""
        if is_plugin(network.spec.driver):
            driver = await self._driver(network.spec.driver)
            await self._save(network.id, driver=network.spec.driver)
            await driver.create_network(network, self._records[network.id].address_space)

    # -- containers

    async def attach(self, network: Network, call: AttachCall, response: AttachResponse) -> AttachResponse:
        """Return an attachment with the addresses and the link that the network's plugins give it."""
        async with self._locks[network.id]:
            record = self._records[network.id]
            # what an earlier run of the container may have left
            await self._release_endpoint(network.id, response.task_id)
            response = replace(response, mac_address=call.mac_address)
            if record.ipam_driver:
                response = await self._lease_addresses(network, call, response)
            elif call.addresses and not has_own_addresses(network.spec):
                raise InvalidArgument(f"the plugin of network {network.spec.name} chooses addresses: omit --ip, --ip6")
            if not record.driver:
                return response
            driver, endpoint_id = await self._driver(record.driver), self._ids.new_hex()
            await self._save_endpoint(network.id, response.task_id, endpoint_id=endpoint_id)
            addresses, mac_address = await driver.create_endpoint(
                network.id, endpoint_id, response.addresses, response.mac_address, call.driver_options
            )
            link = await driver.join(network.id, endpoint_id, str(self._namespace_of(call.container_id)))
            return replace(response, addresses=addresses, mac_address=mac_address, plugin=link)

    async def _save_endpoint(self, network_id: str, task_id: str, **changes: object) -> None:
        endpoints = self._records[network_id].endpoints
        changed = replace(endpoints.get(task_id, _Endpoint()), **changes)
        await self._save(network_id, endpoints={**endpoints, task_id: changed})

    async def _lease_addresses(self, network: Network, call: AttachCall, response: AttachResponse) -> AttachResponse:
        ipam = await self._ipam(self._records[network.id].ipam_driver)
        capabilities = await ipam.capabilities()
        if network.id in self._restored and capabilities.requires_request_replay:
            await self._replay(network, ipam)
        self._restored.discard(network.id)
        if capabilities.requires_mac_address and not response.mac_address:
            response = replace(response, mac_address=f"02:{bytes.fromhex(self._ids.new_hex()[:10]).hex(':')}")
        options = {MAC_OPTION: response.mac_address} if capabilities.requires_mac_address else {}
        leases: list[_Lease] = []
        for requested, subnets in _wanted_addresses(network, call):
            for subnet in subnets:
                try:
                    address = await ipam.request_address(self._records[network.id].pool_ids[subnet], requested, options)
                except PluginRefusal:
                    if subnet == subnets[-1]:
                        raise
                    continue
                leases.append(_Lease(subnet=subnet, address=_bare(address)))
                await self._save_endpoint(network.id, response.task_id, leases=tuple(leases))
                response = replace(response, addresses=(*response.addresses, address))
                break
        return response

    async def _replay(self, network: Network, ipam: IpamDriver) -> None:
        """Repeat all requests for a plugin that keeps no state. It refuses them if it has outlived the last daemon."""
        record = self._records[network.id]
        pool_ids = dict(record.pool_ids)
        for pool in network.spec.ipam.config:
            with contextlib.suppress(PluginRefusal):
                is_ipv6, options = ":" in pool.subnet, network.spec.ipam.options
                pool_ids[pool.subnet] = (await ipam.request_pool(record.address_space, pool, is_ipv6, options)).pool_id
        await self._save(network.id, pool_ids=pool_ids)
        for lease in (*record.leases, *(lease for each in record.endpoints.values() for lease in each.leases)):
            with contextlib.suppress(PluginRefusal):
                options = FOR_GATEWAY if lease.address in network.gateways else {}
                await ipam.request_address(pool_ids[lease.subnet], lease.address, options)

    # -- releasing

    async def release_unused(self, attachments: Mapping[str, Collection[str]]) -> None:
        """Return to the plugins what nothing has any more. What they refuse is logged and forgotten, as in Docker.

        Args:
            attachments: the ids of the attachments on each network that exists. May change while this runs.
        """

        def unused(network_id: str) -> list[str]:
            record = self._records.get(network_id)
            return [
                each for each in (record.endpoints if record else ()) if each not in attachments.get(network_id, ())
            ]

        for network_id in list(self._records):
            if network_id not in self._being_created and (network_id not in attachments or unused(network_id)):
                async with self._locks[network_id]:
                    for task_id in unused(network_id):
                        await self._release_endpoint(network_id, task_id)
                    if network_id in self._records and network_id not in attachments:
                        await self._release_network(network_id)

    async def _release_endpoint(self, network_id: str, task_id: str) -> None:
        record = self._records[network_id]
        endpoint = record.endpoints.get(task_id)
        if endpoint is None:
            return
        if endpoint.endpoint_id:
            with _logged(record.driver):
                driver = await self._driver(record.driver)
                await _despite_refusal(driver.leave(network_id, endpoint.endpoint_id))
                await driver.delete_endpoint(network_id, endpoint.endpoint_id)
        await self._release_addresses(record, endpoint.leases)
        await self._save(network_id, endpoints={key: each for key, each in record.endpoints.items() if key != task_id})

    async def _release_network(self, network_id: str) -> None:
        record = self._records[network_id]
        if record.driver:
            with _logged(record.driver):
                await (await self._driver(record.driver)).delete_network(network_id)
        await self._release_addresses(record, record.leases, record.pool_ids.values())
        await asyncio.to_thread((self._directory / f"{network_id}.json").unlink, missing_ok=True)
        del self._records[network_id]

    async def _release_addresses(
        self, record: _Record, leases: Collection[_Lease], pools: Collection[str] = ()
    ) -> None:
        if leases or pools:
            with _logged(record.ipam_driver):
                ipam = await self._ipam(record.ipam_driver)
                for lease in leases:
                    await _despite_refusal(ipam.release_address(record.pool_ids[lease.subnet], lease.address))
                for pool_id in pools:
                    await _despite_refusal(ipam.release_pool(pool_id))


@contextlib.contextmanager
def _logged(plugin: str) -> Iterator[None]:
    try:
        yield
    except ShoalError as error:
        _log.warning(
            "a plugin was not told about the end of a network or endpoint", plugin=plugin, reason=error.message
        )


async def _despite_refusal(call: Awaitable[None]) -> None:
    """Make a call after which the next one is worth making, if the plugin answers at all."""
    try:
        await call
    except PluginRefusal as error:
        _log.warning("a plugin refused to take something back", reason=error.message)


def _wanted_pools(spec: NetworkSpec) -> Iterator[tuple[int, IPAMPool]]:
    """Yield the requested subnets with their versions of IP, and an empty one for each version that has none."""
    for version, is_on in ((4, spec.enable_ipv4 is not False), (6, spec.enable_ipv6)):
        requested = [pool for pool in spec.ipam.config if pool.subnet and version_of(pool.subnet) == version]
        for pool in (requested or [IPAMPool()]) if is_on else ():
            yield version, pool


def _wanted_addresses(network: Network, call: AttachCall) -> Iterator[tuple[str, list[str]]]:
    """Yield for each version of IP the requested address, if any, and the subnets to try. Raises InvalidArgument."""
    for version in (4,) if call.without_ipv6 else (4, 6):
        subnets = [subnet for subnet in network.subnets if version_of(subnet) == version]
        requested = next((address for address in call.addresses if version_of(address) == version), "")
        if requested:
            subnets = [subnet for subnet in subnets if ipaddress.ip_address(requested) in ipaddress.ip_network(subnet)]
            if not subnets:
                raise InvalidArgument(
                    f"no configured subnet contains IP address {requested}: network {network.spec.name} has "
                    f"{', '.join(network.subnets)}"
                )
        yield requested, subnets


def _bare(address: str) -> str:
    return address.partition("/")[0]
