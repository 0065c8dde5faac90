"""The ICMP packets that probe other nodes. The other node's kernel answers them, and tells its time."""

from __future__ import annotations

import socket
import struct
import time

ECHO_REPLY, ECHO, TIMESTAMP, TIMESTAMP_REPLY = 0, 8, 13, 14
IP_MTU_DISCOVER, DONT_FRAGMENT = 10, 3
IP_BYTES, ICMP_BYTES = 20, 8
DAY_MS = 86_400_000


def open_socket(link: str) -> socket.socket:
    """Open a raw ICMP socket that sends through a link in the calling thread's namespace."""
    made = socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_CLOEXEC, socket.IPPROTO_ICMP)
    made.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, link.encode() + b"\0")
    made.setsockopt(socket.IPPROTO_IP, IP_MTU_DISCOVER, DONT_FRAGMENT)
    made.setblocking(False)
    return made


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
