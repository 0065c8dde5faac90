"""Finds a node's current address after its host has been given a new one, for example by DHCP.

The advertised address need not be the host's own, as a router may translate it. So the name of the interface that has
the address is stored while it does. When the address disappears from all interfaces, the current address of that
interface replaces it. Where that can't work, as behind NAT, `shoal fleet up` names the replacement.
"""

from __future__ import annotations

import contextlib
import ipaddress
import socket
from collections.abc import Callable
from pathlib import Path

import msgspec

from shoal.daemon.settings.addresses import interface_address
from shoal.lib.files import write_atomically
from shoal.network.kernel.netlink import ROUTE, Socket
from shoal.network.kernel.underlay import index_with_address, outside_addresses


def link_with_address(address: str) -> str:
    """Return the name of the interface with an address, empty if there is none or it can't be determined."""
    try:
        channel = Socket(ROUTE)
    except OSError:
        return ""
    try:
        index = index_with_address(channel, address)
        return socket.if_indextoname(index) if index else ""
    except OSError:
        return ""
    finally:
        channel.close()


def inner_addresses(address: str) -> tuple[str, ...]:
    """Return the addresses from which this host sends, if none of its interfaces has the one that others know."""
    if address and link_with_address(address):
        return ()
    with contextlib.suppress(OSError), contextlib.closing(Socket(ROUTE)) as channel:
        return outside_addresses(channel)
    return ()


class OwnAddresses:
    """Maps configured addresses to current ones.

    Args:
        file: stores the interface names.
        link_with: returns the name of the interface with an address.
        address_on: returns the address of an interface.
    """

    def __init__(
        self,
        file: Path,
        link_with: Callable[[str], str] = link_with_address,
        address_on: Callable[[str], str | None] = interface_address,
    ) -> None:
        self._file = file
        self._link_with = link_with
        self._address_on = address_on
        self._links = _read(file)
        self._last: dict[str, str] = {}
        self._replacements_file = file.with_name("addresses.json")
        self._replacements = _read(self._replacements_file)

    def replace(self, former: str, host: str) -> None:
        """Use `host` from now on instead of `former`, and of the addresses that `former` had replaced. Blocking."""
        earlier = {old: host if new == former else new for old, new in self._replacements.items()}
        replacements = {old: new for old, new in (earlier | {former: host}).items() if old != host}
        write_atomically(self._replacements_file, msgspec.json.encode(replacements))
        self._replacements = replacements

    def current(self, host: str) -> str:
        """Return `host`, or the current address of its interface if that has another one now."""
        if not _is_one_ipv4_address(host):
            return host
        if host in self._replacements and not self._link_with(host):
            host = self._replacements[host]
        link = self._link_with(host)
        if link:
            self._remember(host, link)
            self._last.pop(host, None)
            return host
        known = self._links.get(host)
        found = self._address_on(known) if known is not None else None
        if found is not None:
            self._last[host] = found
        # while an interface changes its address it may have none: use the last known one
        return self._last.get(host, host)

    def _remember(self, host: str, link: str) -> None:
        if self._links.get(host) != link:
            self._links[host] = link
            # not synced, as this runs on the event loop; a lost file is written again while the address is there
            write_atomically(self._file, msgspec.json.encode(self._links), sync=False)


def _is_one_ipv4_address(host: str) -> bool:
    try:
        return not ipaddress.IPv4Address(host).is_unspecified
    except ValueError:
        return False


def _read(file: Path) -> dict[str, str]:
    try:
        return msgspec.json.decode(file.read_bytes(), type=dict[str, str])
    except (OSError, msgspec.MsgspecError):
        return {}
