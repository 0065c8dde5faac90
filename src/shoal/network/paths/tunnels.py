"""The sockets that carry probes through VXLAN and WireGuard, where the other node's kernel answers them.

So a probe takes the way of containers' packets, a firewall sees only UDP, and a node of any version answers, even while
its daemon is down. A large probe is a padded request for a timestamp. Its answer is small, which halves the traffic and
tests only the direction that this node can adapt.
"""

from __future__ import annotations

import contextlib
import errno
import os
import socket
import struct
import time
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from shoal.core.paths.history import MAX_PENDING_PROBES
from shoal.network.ingress.mesh_state import link_address
from shoal.network.kernel import icmp_probe, namespace
from shoal.network.kernel.icmp_probe import DAY_MS, ECHO, ECHO_REPLY, ICMP_BYTES, IP_BYTES, TIMESTAMP, TIMESTAMP_REPLY
from shoal.network.paths.probing import Echo, Event, PeerLosesLargePackets, SizePassed, TcpAnswered

# asm-generic/socket.h; the time of arrival comes as a struct timespec
SO_TIMESTAMPNS = 35
_TIMESPEC = struct.Struct("@ll")
_TIMESTAMPS = struct.Struct(">III")
# follows the timestamps in a probe below the full size
_SEARCH_MARK = b"smaller?"
# nothing listens on it, so the answer is a reset
DISCARD_PORT = 9
READ_BYTES = 128
MAX_PACKETS_AT_ONCE = 1000


class TunnelLink(NamedTuple):
    """A link to other nodes. `network`: has their addresses on it. `header_bytes`: what the tunnel adds to a packet."""

    name: str
    link_index: int
    netns: int
    network: str
    mtu_bytes: int
    header_bytes: int
    is_encrypted: bool


class KernelTunnel:
    """A `Tunnel`. The network's worker thread opens and closes it, while the event loop waits for that."""

    def __init__(self, link: TunnelLink, host_netns: int) -> None:
        with namespace.entered(link.netns, host_netns):
            self._socket = icmp_probe.open_socket(link.name)
        self._socket.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMPNS, 1)
        # the worker thread may close the original at any time
        self._netns = os.dup(link.netns)
        self._host_netns = host_netns
        self._header_bytes = link.header_bytes
        self._network = link.network
        self._link_name = link.name
        self._identity = int.from_bytes(os.urandom(2), "big")
        self._addresses: dict[int, str] = {}
        self._numbers: dict[str, int] = {}
        # by node number and sequence, oldest first
        self._sent_at_ns: dict[tuple[int, int], int] = {}
        self._connecting: dict[int, socket.socket] = {}
        self.is_encrypted = link.is_encrypted
        self.full_bytes = link.mtu_bytes + link.header_bytes
        self.hosts: Mapping[int, str] = {}

    def set_hosts(self, hosts: Mapping[int, str]) -> None:
        if hosts == self.hosts:
            return
        self.hosts = hosts
        self._addresses = {number: link_address(self._network, number) for number in hosts}
        self._numbers = {address: number for number, address in self._addresses.items()}
        for number in self._connecting.keys() - hosts.keys():
            self._connecting.pop(number).close()

    def send_echo(self, number: int, sequence: int) -> None:
        if len(self._sent_at_ns) > MAX_PENDING_PROBES * len(self.hosts):
            del self._sent_at_ns[next(iter(self._sent_at_ns))]
        packet = icmp_probe.icmp_packet(ECHO, self._identity, sequence, b"")
        self._sent_at_ns[number, sequence] = time.time_ns()
        self._send(number, packet)

    def send_size(self, number: int, size_bytes: int) -> None:
        body = _TIMESTAMPS.pack(icmp_probe.now_ms(), 0, 0)
        if size_bytes < self.full_bytes:
            body += _SEARCH_MARK
        inner_bytes = size_bytes - self._header_bytes
        padded = body.ljust(inner_bytes - IP_BYTES - ICMP_BYTES, b"\0")
        # the answer repeats the sequence, and so says which size has passed
        self._send(number, icmp_probe.icmp_packet(TIMESTAMP, self._identity, inner_bytes, padded))

    def _send(self, number: int, packet: bytes) -> None:
        with contextlib.suppress(OSError):
            self._socket.sendto(packet, (self._addresses[number], 0))

    def try_tcp(self, number: int) -> None:
        if number in self._connecting:
            self._connecting.pop(number).close()
        with namespace.entered(self._netns, self._host_netns), contextlib.suppress(OSError):
            channel = self._connecting[number] = socket.socket(
                socket.AF_INET, socket.SOCK_STREAM | socket.SOCK_NONBLOCK
            )
            # without the link, the default route would take the packet out of this host
            channel.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, self._link_name.encode())
            channel.connect((self._addresses[number], DISCARD_PORT))

    def receive(self) -> Iterator[tuple[int, Event]]:
        for _ in range(MAX_PACKETS_AT_ONCE):
            try:
                packet, ancillary, _, sender = self._socket.recvmsg(READ_BYTES, socket.CMSG_SPACE(_TIMESPEC.size))
            except OSError:
                break
            number = self._numbers.get(sender[0])
            if number is None or not ancillary:
                continue
            seconds, nanoseconds = _TIMESPEC.unpack(ancillary[0][2])
            ip_header_bytes = (packet[0] & 0x0F) * 4
            event = self._event_of(number, packet[ip_header_bytes:], seconds * 1_000_000_000 + nanoseconds)
            if event is not None:
                yield number, event
        for number, channel in list(self._connecting.items()):
            if channel.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == errno.ECONNREFUSED:
                self._connecting.pop(number).close()
                yield number, TcpAnswered()

    def _event_of(self, number: int, icmp: bytes, arrived_at_ns: int) -> Event | None:
        if len(icmp) < ICMP_BYTES:
            return None
        kind, _, _, identity, sequence = struct.unpack_from(">BBHHH", icmp)
        body = icmp[ICMP_BYTES:]
        if kind == TIMESTAMP and body[_TIMESTAMPS.size :].startswith(_SEARCH_MARK):
            return PeerLosesLargePackets()
        if identity != self._identity:
            return None
        if kind == ECHO_REPLY and (number, sequence) in self._sent_at_ns:
            # If the clock was set back meanwhile, this is too long, and only the shortest round trips count.
            round_trip_ns = abs(arrived_at_ns - self._sent_at_ns.pop((number, sequence)))
            return Echo(sequence, round_trip_ns / 1e6)
        if kind == TIMESTAMP_REPLY and len(body) >= _TIMESTAMPS.size:
            sent_ms, received_ms, _ = _TIMESTAMPS.unpack_from(body)
            skew_ms = icmp_probe.skew_ms(sent_ms, received_ms, arrived_at_ns // 1_000_000 % DAY_MS)
            return SizePassed(sequence + self._header_bytes, skew_ms)
        return None

    def close(self) -> None:
        self.set_hosts({})
        self._socket.close()
        os.close(self._netns)
