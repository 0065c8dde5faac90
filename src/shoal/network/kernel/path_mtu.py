"""Makes the kernel send smaller packets to one host.

A router that drops a large packet should answer with an ICMP error, from which the kernel learns the path's MTU. If no
such error comes, this host sends it to itself. Unlike a limit on new connections' segments, that also helps UDP and the
connections that are open already. It changes no route, and the kernel forgets it after ten minutes
(`net.ipv4.route.mtu_expires`). Since Linux 5.9, a VXLAN on a bridge passes the limit on to the containers. Earlier
kernels, and WireGuard, send fragments instead.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import struct
from typing import NamedTuple

from shoal.network.kernel.icmp_probe import DONT_FRAGMENT, ECHO, ECHO_REPLY, ICMP_BYTES, icmp_packet

UNREACHABLE, FRAGMENTATION_NEEDED, PACKET_TOO_BIG = 3, 4, 2
ECHO_SECONDS = 1.0
SMALL_PING_BYTES = 100
HOP_LIMIT = 64
# connecting a socket for UDP only looks up the route
ANY_PORT = 9


class _Version(NamedTuple):
    """The numbers that differ between IPv4 and IPv6 (linux/in.h and linux/in6.h)."""

    family: int
    level: int
    icmp: int
    mtu_option: int
    discover_option: int
    header_bytes: int
    echo: int
    echo_reply: int


_IPV4 = _Version(socket.AF_INET, socket.IPPROTO_IP, socket.IPPROTO_ICMP, 14, 10, 20, ECHO, ECHO_REPLY)
_IPV6 = _Version(socket.AF_INET6, socket.IPPROTO_IPV6, socket.IPPROTO_ICMPV6, 24, 23, 40, 128, 129)


class KernelMtus:
    """Works in the calling thread's namespace. All methods raise OSError."""

    def lower(self, address: str, mtu_bytes: int) -> None:
        version = _version_of(address)
        own_address, _ = _route_to(address)
        ends = socket.inet_pton(version.family, own_address) + socket.inet_pton(version.family, address)
        # The error quotes an echo reply. The kernel sends those itself, so it looks for no socket that has.
        quoted = icmp_packet(version.echo_reply, 0, 0, b"")
        if version is _IPV4:
            header = struct.pack(">BBHIBBH", 0x45, 0, mtu_bytes + 1, 0x4000, HOP_LIMIT, version.icmp, 0)
            error = icmp_packet(UNREACHABLE, 0, mtu_bytes, header + ends + quoted, FRAGMENTATION_NEEDED)
        else:
            header = struct.pack(">IHBB", 6 << 28, mtu_bytes, version.icmp, HOP_LIMIT)
            error = icmp_packet(PACKET_TOO_BIG, 0, mtu_bytes, header + ends + quoted)
        with socket.socket(version.family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, version.icmp) as channel:
            channel.sendto(error, (own_address, 0))

    async def renew(self, address: str, full_bytes: int) -> int:
        """Keep a limit unless a ping of the full size passes again. Returns the path's MTU, at most `full_bytes`."""
        _, mtu_bytes = _route_to(address)
        if mtu_bytes >= full_bytes or await _answers_ping(address, full_bytes):
            return full_bytes
        self.lower(address, mtu_bytes)
        return mtu_bytes

    def assumed_bytes(self, address: str) -> int:
        return _route_to(address)[1]

    async def answers_ping(self, address: str) -> bool:
        return await _answers_ping(address, SMALL_PING_BYTES)


def _version_of(address: str) -> _Version:
    return _IPV6 if ":" in address else _IPV4


def _route_to(address: str) -> tuple[str, int]:
    """Return this host's address towards another one, and the MTU that the kernel assumes."""
    version = _version_of(address)
    with socket.socket(version.family, socket.SOCK_DGRAM) as channel:
        channel.connect((address, ANY_PORT))
        return channel.getsockname()[0], channel.getsockopt(version.level, version.mtu_option)


async def _answers_ping(address: str, size_bytes: int) -> bool:
    """Unlike a probe in a tunnel, this packet ignores the kernel's limit, and so leaves in one piece."""
    version, token = _version_of(address), os.urandom(16)
    body = token.ljust(size_bytes - version.header_bytes - ICMP_BYTES, b"\0")
    with (
        socket.socket(version.family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, version.icmp) as channel,
        contextlib.suppress(OSError),
    ):
        channel.setsockopt(version.level, version.discover_option, DONT_FRAGMENT)
        channel.connect((address, 0))
        channel.send(icmp_packet(version.echo, 0, 0, body))
        async with asyncio.timeout(ECHO_SECONDS):
            while True:
                if token in await asyncio.get_running_loop().sock_recv(channel, size_bytes):
                    return True
    return False
