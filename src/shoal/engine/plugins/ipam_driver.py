"""The calls of Docker's protocol for address management (IPAM): a plugin chooses subnets and addresses."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from typing import Any

from shoal.engine.plugins.client import NETWORK_SECONDS, A, PluginClient, PluginRefusal, PluginResponse
from shoal.model.specs import IPAMPool

GATEWAY = "com.docker.network.gateway"
FOR_GATEWAY = {"RequestAddressType": GATEWAY}
MAC_OPTION = "com.docker.network.endpoint.macaddress"


class Capabilities(PluginResponse):
    """What a plugin needs: the MAC with each request for an address, or all requests again after a restart."""

    requires_mac_address: bool = False
    requires_request_replay: bool = False


class Pool(PluginResponse):
    """A subnet (CIDR) that a plugin has granted. `data` may name its gateway."""

    pool_id: str = ""
    pool: str = ""
    data: dict[str, str] = {}


class _Spaces(PluginResponse):
    local_default_address_space: str = ""


class _Address(PluginResponse):
    address: str = ""


class IpamDriver:
    """One plugin. Every call raises PluginRefusal, or Unavailable if there is no answer."""

    def __init__(self, client: PluginClient) -> None:
        self._client = client

    async def _call(self, method: str, body: dict[str, Any], kind: type[A]) -> A:
        return await self._client.call(f"IpamDriver.{method}", body, kind, NETWORK_SECONDS)

    async def capabilities(self) -> Capabilities:
        """Return what the plugin needs. It doesn't have to know this call."""
        try:
            return await self._call("GetCapabilities", {}, Capabilities)
        except PluginRefusal:
            return Capabilities()

    async def address_space(self) -> str:
        """Return the plugin's name for the addresses of one node."""
        return (await self._call("GetDefaultAddressSpaces", {}, _Spaces)).local_default_address_space

    async def request_pool(self, space: str, requested: IPAMPool, is_ipv6: bool, options: Mapping[str, str]) -> Pool:
        """Ask for a subnet, or for any if `requested` names none."""
        body = {"AddressSpace": space, "Pool": requested.subnet, "SubPool": requested.ip_range, "V6": is_ipv6}
        response = await self._call("RequestPool", body | {"Options": options}, Pool)
        data = {GATEWAY: self._checked("RequestPool", response.data[GATEWAY])} if GATEWAY in response.data else {}
        subnet = ipaddress.ip_interface(self._checked("RequestPool", response.pool)).network
        return Pool(pool_id=response.pool_id, pool=str(subnet), data=data)

    async def release_pool(self, pool_id: str) -> None:
        """Return a subnet."""
        await self._call("ReleasePool", {"PoolID": pool_id}, PluginResponse)

    async def request_address(self, pool_id: str, requested: str, options: Mapping[str, str]) -> str:
        """Return an address (CIDR): the one that is asked for, or any if that is empty."""
        response = await self._call(
            "RequestAddress", {"PoolID": pool_id, "Address": requested, "Options": options}, _Address
        )
        return self._checked("RequestAddress", response.address)

    async def release_address(self, pool_id: str, address: str) -> None:
        await self._call("ReleaseAddress", {"PoolID": pool_id, "Address": address}, PluginResponse)

    def _checked(self, method: str, text: str) -> str:
        try:
            return str(ipaddress.ip_interface(text))
        except ValueError:
            raise PluginRefusal(
                f'IpamDriver.{method}: plugin {self._client.name} has answered "{text}", which is no address'
            ) from None
