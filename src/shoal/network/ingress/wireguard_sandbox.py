"""The namespace from which encrypted networks send: the WireGuard link is in it, and nothing else leads out.

A VXLAN sends from the namespace in which it was made, even if its link is moved to another one. The VXLANs of encrypted
networks are made here, so their frames go through WireGuard or nowhere, and no change of the host's rules or routes can
make them leave in the clear. Unencrypted frames that others send to the host find no VXLAN there that would take them.
WireGuard's own packets use the host's namespace, where its link was made. Blocking: runs in the network's worker thread
only.
"""

from __future__ import annotations

import os
from pathlib import Path

from shoal.errors import Unavailable
from shoal.network.kernel import namespace
from shoal.network.kernel.netlink import ROUTE, Socket

SYSCTLS = (
    ("net/ipv4/ip_forward", "0"),
    ("net/ipv4/conf/all/rp_filter", "0"),
    ("net/ipv4/conf/default/rp_filter", "0"),
    ("net/ipv6/conf/default/disable_ipv6", "1"),
)


class WireGuardSandbox:
    """The namespace, while this node has encrypted networks; `netns` is its descriptor."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._links: Socket | None = None
        self.netns = -1

    @property
    def exists(self) -> bool:
        """Whether the namespace is there."""
        return self._links is not None

    @property
    def links(self) -> Socket:
        """A routing socket inside. Raises Unavailable if there is no namespace."""
        if self._links is None:
            raise Unavailable("there is no WireGuard link: encrypted networks cannot send")
        return self._links

    def adopt(self, host_netns: int) -> None:
        """Open the namespace if an earlier daemon has left one."""
        if namespace.exists(self._path):
            self.create(host_netns)

    def create(self, host_netns: int) -> None:
        """Create the namespace, or open the one there is. `host_netns`: the one to return to."""
        if self._links is not None:
            return
        if namespace.exists(self._path):
            netns = os.open(self._path, os.O_RDONLY | os.O_CLOEXEC)
        else:
            netns = namespace.create(self._path, host_netns)
        try:
            with namespace.entered(netns, host_netns):
                for setting, value in SYSCTLS:
                    namespace.write_sysctl(setting, value)
                self._links = Socket(ROUTE)
        except BaseException:
            os.close(netns)
            raise
        self.netns = netns

    def remove(self) -> None:
        """Remove the namespace. Delete its links before, as the kernel ends a namespace some time later."""
        self.close()
        namespace.remove(self._path)

    def close(self) -> None:
        """Close the descriptors."""
        links, self._links = self._links, None
        if links is not None:
            links.close()
            os.close(self.netns)
            self.netns = -1
