"""Finds published ports on which another program of this host listens, for the log and `shoal status`.

Publishing binds no socket: the kernel translates packets before any listener sees them. So neither side gets an error,
whichever came first. Docker is found like other programs, as it holds a socket for each port that it publishes.
Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
import itertools
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address
from pathlib import Path
from typing import NamedTuple

import structlog

from shoal.model.status.diagnosis import PortConflict
from shoal.network.ingress.port_state import PortState

_log = structlog.get_logger(__name__)

# the kernel walks all of its connections to list the listeners
RECHECK_SECONDS = 60.0
TABLES = Path("/proc/thread-self/net")
TCP_LISTEN = "0A"


class Listener(NamedTuple):
    """A socket that waits for clients."""

    protocol: str
    address: IPv4Address | IPv6Address
    port: int
    inode: int


class Claim(NamedTuple):
    """A published port. `address`: the only one that it is on, or empty. `ip_version` 0: both."""

    protocol: str
    port: int
    address: str = ""
    ip_version: int = 0

    def hides(self, address: IPv4Address | IPv6Address) -> bool:
        """Tell whether it takes clients from a socket on this address. One on `::` may serve IPv4, too."""
        if address.is_unspecified and address.version == 6:
            return True
        if not self.address:
            return self.ip_version in (0, address.version)
        own = ip_address(self.address)
        return own.version == address.version and (own == address or own.is_unspecified or address.is_unspecified)


def claims_of(state: PortState) -> frozenset[Claim]:
    """Return the ports of the routing mesh and those in host mode."""
    in_host_mode = (
        Claim(port.protocol, port.published_port, port.host_address, port.ip_version)
        for port in (*state.forwarded, *state.proxied)
    )
    return frozenset((*(Claim(*port.key) for port in state.balanced if not port.is_limited), *in_host_mode))


def conflicts(claims: Iterable[Claim], listeners: Iterable[Listener]) -> tuple[PortConflict, ...]:
    """Return the listeners whose port is published."""
    by_port: dict[tuple[str, int], list[Claim]] = {}
    for claim in claims:
        by_port.setdefault((claim.protocol, claim.port), []).append(claim)
    found = {
        (each.port, each.protocol, str(each.address))
        for each in listeners
        if any(claim.hides(each.address) for claim in by_port.get((each.protocol, each.port), ()))
    }
    return tuple(PortConflict(port=f"{port}/{protocol}", address=address) for port, protocol, address in sorted(found))


def read_listeners() -> Iterator[Listener]:
    """Yield the listeners for TCP and UDP in the calling thread's network namespace."""
    for protocol, suffix in itertools.product(("tcp", "udp"), ("", "6")):
        # a kernel without IPv6 has no tables for it
        with contextlib.suppress(FileNotFoundError), (TABLES / f"{protocol}{suffix}").open() as table:
            for line in itertools.islice(table, 1, None):
                _, local, remote, state, _, _, _, _, _, inode, *_ = line.split()
                if protocol == "tcp" and state != TCP_LISTEN:
                    break  # the kernel lists listeners first, and there may be many connections
                if remote.endswith(":0000"):
                    address, _, port = local.partition(":")
                    yield Listener(protocol, _address(address), int(port, 16), int(inode))


def _address(text: str) -> IPv4Address | IPv6Address:
    """Parse an address that is written as words of 32 bits in the machine's byte order."""
    words = [int(text[start : start + 8], 16) for start in range(0, len(text), 8)]
    address = ip_address(struct.pack(f"={len(words)}I", *words))
    return (address.ipv4_mapped or address) if isinstance(address, IPv6Address) else address


class PortConflicts:
    """Logs each conflict once. `own_sockets`: returns the inodes of the sockets that serve published ports."""

    def __init__(self, own_sockets: Callable[[], set[int]]) -> None:
        self._own_sockets = own_sockets
        self._claims: frozenset[Claim] = frozenset()
        self._checked_seconds = 0.0
        self._found: tuple[PortConflict, ...] = ()

    def watch(self, state: PortState) -> tuple[PortConflict, ...]:
        """Return the known conflicts. It looks again if the ports have changed, and at times for later programs."""
        if claims_of(state) != self._claims or time.monotonic() - self._checked_seconds > RECHECK_SECONDS:
            self.find(state)
        return self._found

    def find(self, state: PortState) -> tuple[PortConflict, ...]:
        """Return the conflicts that there are now."""
        self._claims, self._checked_seconds = claims_of(state), time.monotonic()
        found: tuple[PortConflict, ...] = ()
        if self._claims:
            # before and after, as the proxy may open or close one meanwhile
            own = self._own_sockets()
            listeners = list(read_listeners())
            own |= self._own_sockets()
            found = conflicts(self._claims, (each for each in listeners if each.inode not in own))
        for each in found:
            if each not in self._found:
                _log.warning(
                    "another program listens on a published port, and may lose its clients: move one of them",
                    port=each.port,
                    address=each.address,
                )
        self._found = found
        return found
