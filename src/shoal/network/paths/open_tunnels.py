"""Keeps a socket for probes on each link to other nodes. Blocking: runs in the network's worker thread only."""

from __future__ import annotations

import os
from collections.abc import Mapping

from shoal.network.ingress import mesh_link
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import rtnetlink
from shoal.network.kernel.underlay import VXLAN_BYTES, mtu_of
from shoal.network.paths.tunnels import KernelTunnel, TunnelLink

# by the version of IP between the hosts
WIREGUARD_BYTES = {4: 60, 6: 80}


class OpenTunnels:
    def __init__(self, ingress: IngressSandbox) -> None:
        self._ingress = ingress
        # By link and the inode of its namespace: a new namespace may repeat both the descriptor and the index.
        self._open: dict[tuple[TunnelLink, int], KernelTunnel] = {}

    def update(
        self, mesh_hosts: Mapping[int, str], encrypted_hosts: Mapping[int, str], *, is_mesh_encrypted: bool
    ) -> list[KernelTunnel]:
        """Return the tunnels to these hosts, that of the routing mesh first, and close all others."""
        wanted = []
        if mesh_hosts:
            wanted.append((self._mesh_link(_ip_version(mesh_hosts), is_mesh_encrypted), mesh_hosts))
        if encrypted_hosts:
            wanted.append((self._wireguard_link(_ip_version(encrypted_hosts)), encrypted_hosts))
        tunnels = {}
        for link, hosts in wanted:
            if link is None:
                continue
            key = link, os.fstat(link.netns).st_ino
            if key not in self._open:
                self._open[key] = KernelTunnel(link, self._ingress.host_netns)
            tunnels[key] = self._open[key]
            tunnels[key].set_hosts(hosts)
        for key in self._open.keys() - tunnels.keys():
            self._open.pop(key).close()
        return list(tunnels.values())

    def close(self) -> None:
        self.update({}, {}, is_mesh_encrypted=False)

    def _mesh_link(self, ip_version: int, is_encrypted: bool) -> TunnelLink | None:
        """It stands for all networks that aren't encrypted, even if the mesh itself is."""
        ingress = self._ingress
        link = mesh_link.read_link(ingress.sandbox_links, ingress.names.mesh_link)
        if link is None:
            return None
        header_bytes = VXLAN_BYTES[4] + WIREGUARD_BYTES[ip_version] if is_encrypted else VXLAN_BYTES[ip_version]
        network = ingress.settings.mesh_network
        return TunnelLink(
            ingress.names.mesh_link, link.index, ingress.netns, network, link.mtu_bytes, header_bytes, False
        )

    def _wireguard_link(self, ip_version: int) -> TunnelLink | None:
        sandbox, name = self._ingress.wireguard, self._ingress.names.wireguard_link
        index = rtnetlink.link_index(sandbox.links, name) if sandbox.exists else 0
        if not index:
            return None
        network = self._ingress.settings.wireguard_network
        return TunnelLink(
            name, index, sandbox.netns, network, mtu_of(sandbox.links, index), WIREGUARD_BYTES[ip_version], True
        )


def _ip_version(hosts: Mapping[int, str]) -> int:
    return 6 if any(":" in address for address in hosts.values()) else 4
