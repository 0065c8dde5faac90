"""Probes other nodes by ICMP: whether they answer, whether full-sized packets arrive, and how far their clocks differ.

The other node's kernel answers. The socket sends through a link between nodes (VXLAN or WireGuard) and so tests the
path that containers' packets receive. Blocking; may run in any thread, because the socket stays in its namespace.
"""

from __future__ import annotations

import os
import select
import socket
import struct
import time
from collections.abc import Mapping

from shoal.model.base import Struct

ECHO_REPLY, ECHO, TIMESTAMP, TIMESTAMP_REPLY = 0, 8, 13, 14
IP_MTU_DISCOVER, DONT_FRAGMENT = 10, 3
IP_BYTES, ICMP_BYTES = 20, 8
SHORT_ECHO, FULL_ECHO, TIMESTAMP_ECHO = 1, 2, 3
MAX_SECONDS = 1.5
REPEAT_SECONDS = 0.25
DAY_MS = 86_400_000


class PeerReply(Struct):
    """What a node answered. `skew_ms`: how far its clock is ahead, None if it did not say."""

    answers: bool = False
    passes_full_size: bool = False
    skew_ms: int | None = None


def open_socket(link: str) -> socket.socket:
    """Open a raw ICMP socket that sends through a link in the calling thread's namespace."""
    made = socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_CLOEXEC, socket.IPPROTO_ICMP)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, link.encode() + b"\0")
    made.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, DONT_FRAGMENT)
    made.setblocking(False)
    return made


def probe(channel: socket.socket, peers: Mapping[int, str], mtu_bytes: int) -> dict[int, PeerReply]:
    """Probe all peers at once, repeat what stays unanswered, and close the socket.

    Args:
        channel: from `open_socket`.
        peers: addresses on that link, by node number.
        mtu_bytes: the size of the full-sized packets.
    """
    exchange = _EchoExchange(peers, mtu_bytes)
    deadline = time.monotonic() + MAX_SECONDS
    with channel:
        while exchange.missing and time.monotonic() < deadline:
            exchange.send(channel)
            until = min(time.monotonic() + REPEAT_SECONDS, deadline)
            while exchange.missing and (left := until - time.monotonic()) > 0:
                if select.select([channel], [], [], left)[0]:
                    packet, sender = channel.recvfrom(65536)
                    exchange.receive(packet, sender[0])
    return exchange.answers()


class _EchoExchange:
    def __init__(self, peers: Mapping[int, str], mtu_bytes: int) -> None:
        self._addresses = {address: number for number, address in peers.items()}
        self._identity = int.from_bytes(os.urandom(2), "big")
        self._full_payload = bytes(max(mtu_bytes - IP_BYTES - ICMP_BYTES, 0))
        self._skews: dict[int, int] = {}
        self.missing = {
            (address, kind) for address in self._addresses for kind in (SHORT_ECHO, FULL_ECHO, TIMESTAMP_ECHO)
        }

    def send(self, channel: socket.socket) -> None:
        for address, kind in sorted(self.missing):
            packet = icmp_packet(TIMESTAMP if kind == TIMESTAMP_ECHO else ECHO, self._identity, kind, self._body(kind))
            try:
                channel.sendto(packet, (address, 0))
            except OSError:
                # the path's MTU is known to be smaller, or the node is unreachable: counts as no answer
                continue

    def _body(self, kind: int) -> bytes:
        if kind == TIMESTAMP_ECHO:
            return struct.pack(">III", now_ms(), 0, 0)
        return self._full_payload if kind == FULL_ECHO else b""

    def receive(self, packet: bytes, sender: str) -> None:
        icmp = packet[(packet[0] & 0x0F) * 4 :]
        if len(icmp) < ICMP_BYTES or sender not in self._addresses:
            return
        kind, _, _, identity, sequence = struct.unpack_from(">BBHHH", icmp)
        if identity != self._identity:
            return
        if kind == ECHO_REPLY and sequence in (SHORT_ECHO, FULL_ECHO):
            self.missing.discard((sender, sequence))
        elif kind == TIMESTAMP_REPLY and len(icmp) >= ICMP_BYTES + 12:
            sent, received, _ = struct.unpack_from(">III", icmp, ICMP_BYTES)
            self.missing.discard((sender, TIMESTAMP_ECHO))
            # the high bit says that the value is not milliseconds since midnight (RFC 792)
            if received < DAY_MS:
                self._skews[self._addresses[sender]] = skew_ms(sent, received, now_ms())

    def answers(self) -> dict[int, PeerReply]:
        return {
            number: PeerReply(
                answers=(address, SHORT_ECHO) not in self.missing,
                passes_full_size=(address, FULL_ECHO) not in self.missing,
                skew_ms=self._skews.get(number),
            )
            for address, number in self._addresses.items()
        }


def skew_ms(sent: int, received: int, now: int) -> int:
    """Return how far the other clock is ahead. All are milliseconds since midnight, which may pass meanwhile."""
    middle = sent + ((now - sent) % DAY_MS) // 2
    return (received - middle + DAY_MS // 2) % DAY_MS - DAY_MS // 2


def now_ms() -> int:
    return time.time_ns() // 1_000_000 % DAY_MS


def icmp_packet(kind: int, identity: int, sequence: int, body: bytes, code: int = 0) -> bytes:
    header = struct.pack(">BBHHH", kind, code, 0, identity, sequence)
    return struct.pack(">BBHHH", kind, code, _checksum(header + body), identity, sequence) + body


def _checksum(data: bytes) -> int:
    total: int = sum(struct.unpack(f">{len(data) // 2}H", data[: len(data) // 2 * 2]))
    if len(data) % 2:
        total += data[-1] << 8
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF
