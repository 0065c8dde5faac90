"""The calls of Docker's protocol for network drivers: a plugin makes the links of a network's containers."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterator, Mapping
from typing import Any

from shoal.engine.plugins.client import NETWORK_SECONDS, A, PluginClient, PluginRefusal, PluginResponse
from shoal.errors import Unimplemented
from shoal.lib.addresses import version_of
from shoal.model.base import Spec
from shoal.model.netstate import PluginLink, PluginRoute
from shoal.model.objects import Network
from shoal.model.specs import NetworkSpec

PREFIX = "com.docker.network."
_MAC = re.compile(r"[0-9a-f]{2}(:[0-9a-f]{2}){5}")
# the kind of a static route that needs no next hop
_CONNECTED = 1


class _Capabilities(PluginResponse):
    scope: str = ""
    gw_alloc_checker: bool = False


class _GatewayCheck(PluginResponse):
    skip_ipv4: bool = False
    skip_ipv6: bool = False


class _Interface(Spec):
    address: str = ""
    address_ipv6: str = ""
    mac_address: str = ""


class _Endpoint(PluginResponse):
    interface: _Interface | None = None


class _InterfaceName(Spec):
    src_name: str = ""
    dst_prefix: str = ""


class _Route(Spec):
    destination: str = ""
    route_type: int = 0
    next_hop: str = ""


class _Joined(PluginResponse):
    interface_name: _InterfaceName | None = None
    gateway: str = ""
    gateway_ipv6: str = ""
    static_routes: tuple[_Route, ...] = ()
    disable_gateway_service: bool = False


class NetworkDriver:
    """One plugin. Every call raises PluginRefusal, or Unavailable if there is no answer."""

    def __init__(self, client: PluginClient) -> None:
        self._client = client

    async def _call(self, method: str, body: dict[str, Any], kind: type[A]) -> A:
        return await self._client.call(f"NetworkDriver.{method}", body, kind, NETWORK_SECONDS)

    async def unwanted_gateways(self, spec: NetworkSpec) -> frozenset[int]:
        """Return the versions of IP for which a new network needs no gateway. Raises Unimplemented, too."""
        capabilities = await self._call("GetCapabilities", {}, _Capabilities)
        if capabilities.scope != "local":
            raise Unimplemented(
                f'plugin {self._client.name} has the scope "{capabilities.scope}": such plugins are not supported in '
                "swarm mode, or outside it: use an overlay network to connect nodes"
            )
        if not capabilities.gw_alloc_checker:
            return frozenset()
        response = await self._call("GwAllocCheck", {"Options": _options(spec)}, _GatewayCheck)
        return frozenset(version for version, skips in ((4, response.skip_ipv4), (6, response.skip_ipv6)) if skips)

    async def create_network(self, network: Network, address_space: str) -> None:
        """Tell the plugin about a new network."""
        body: dict[str, Any] = {
            "NetworkID": network.id,
            "Options": _options(network.spec),
            "IPv4Data": [],
            "IPv6Data": [],
        }
        reserved = {pool.subnet: pool.auxiliary_addresses for pool in network.spec.ipam.config}
        for subnet, gateway in zip(network.subnets, network.gateways, strict=True):
            mask = subnet[subnet.index("/") :]
            pool: dict[str, Any] = {"AddressSpace": address_space, "Pool": subnet}
            if gateway:
                pool["Gateway"] = gateway + mask
            if reserved.get(subnet):
                pool["AuxAddresses"] = {name: address + mask for name, address in reserved[subnet].items()}
            body["IPv6Data" if ":" in subnet else "IPv4Data"].append(pool)
        await self._call("CreateNetwork", body, PluginResponse)

    async def delete_network(self, network_id: str) -> None:
        """Tell the plugin that a network is gone."""
        await self._call("DeleteNetwork", {"NetworkID": network_id}, PluginResponse)

    async def create_endpoint(
        self,
        network_id: str,
        endpoint_id: str,
        addresses: tuple[str, ...],
        mac_address: str,
        options: Mapping[str, str],
    ) -> tuple[tuple[str, ...], str]:
        """Create an endpoint; return its addresses (CIDR) and its MAC, which the plugin may fill in but not change."""
        given = {version_of(address): address for address in addresses}
        interface = {"Address": given.get(4, ""), "AddressIPv6": given.get(6, ""), "MacAddress": mac_address}
        body = {"NetworkID": network_id, "EndpointID": endpoint_id, "Interface": interface}
        response = await self._call("CreateEndpoint", body | {"Options": {**_without_ports(), **options}}, _Endpoint)
        made = response.interface or _Interface()
        made_mac = made.mac_address.lower()
        if made_mac and (not _MAC.fullmatch(made_mac) or mac_address.lower() not in ("", made_mac)):
            raise self._invalid("CreateEndpoint", "MAC", made.mac_address)
        for text in filter(None, (made.address, made.address_ipv6)):
            try:
                address = ipaddress.ip_interface(text)
            except ValueError:
                raise self._invalid("CreateEndpoint", "address", text) from None
            if given.setdefault(address.version, str(address)) != str(address):
                raise self._invalid("CreateEndpoint", f"address {given[address.version]}", text)
        return tuple(given[version] for version in sorted(given)), made_mac or mac_address

    async def delete_endpoint(self, network_id: str, endpoint_id: str) -> None:
        """Delete an endpoint, after `leave`."""
        await self._call("DeleteEndpoint", {"NetworkID": network_id, "EndpointID": endpoint_id}, PluginResponse)

    async def join(self, network_id: str, endpoint_id: str, namespace: str) -> PluginLink:
        """Ask for an endpoint's link. `namespace`: the file to which the container's is going to be bound."""
        body = {"NetworkID": network_id, "EndpointID": endpoint_id, "SandboxKey": namespace}
        response = await self._call("Join", body | {"Options": _without_ports()}, _Joined)
        name = response.interface_name or _InterfaceName()
        try:
            routes = tuple(_routes(response)) if name.src_name else ()
        except ValueError as error:
            raise self._invalid("Join", "route", str(error)) from None
        return PluginLink(
            host_interface=name.src_name,
            prefix=name.dst_prefix,
            routes=routes,
            refuses_egress=response.disable_gateway_service,
        )

    async def leave(self, network_id: str, endpoint_id: str) -> None:
        """Tell the plugin that an endpoint's link is back on the host."""
        await self._call("Leave", {"NetworkID": network_id, "EndpointID": endpoint_id}, PluginResponse)

    def _invalid(self, method: str, what: str, text: str) -> PluginRefusal:
        return PluginRefusal(
            f"NetworkDriver.{method}: plugin {self._client.name} can't have this as the {what}: {text}"
        )


def _options(spec: NetworkSpec) -> dict[str, Any]:
    return {
        f"{PREFIX}enable_ipv4": spec.enable_ipv4 is not False,
        f"{PREFIX}enable_ipv6": spec.enable_ipv6,
        f"{PREFIX}generic": spec.options,
        **({f"{PREFIX}internal": True} if spec.internal else {}),
    }


def _without_ports() -> dict[str, Any]:
    """Return the options that leave a plugin no ports to publish: Shoal does that itself."""
    return {f"{PREFIX}endpoint.exposedports": [], f"{PREFIX}portmap": []}


def _routes(response: _Joined) -> Iterator[PluginRoute]:
    """Yield the routes of an answer, including those by its gateways. Raises ValueError."""
    for route in response.static_routes:
        destination = ipaddress.ip_network(route.destination, strict=False)
        next_hop = "" if route.route_type == _CONNECTED else str(ipaddress.ip_address(route.next_hop))
        yield PluginRoute(destination=str(destination), next_hop=next_hop)
    if response.gateway:
        yield PluginRoute(destination="0.0.0.0/0", next_hop=str(ipaddress.IPv4Address(response.gateway)))
    if response.gateway_ipv6:
        yield PluginRoute(destination="::/0", next_hop=str(ipaddress.IPv6Address(response.gateway_ipv6)))
