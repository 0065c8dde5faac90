"""A container's TCP listeners and the connections to them, read from its kernel with sock_diag (linux/inet_diag.h).

core/tasks/draining.py decides what they mean for stopping a task.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Collection, Iterator
from ipaddress import IPv4Address, IPv4Network

from shoal.model.netstate import Connection
from shoal.network.kernel.netlink import Socket, attributes

SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
INFO, V6_ONLY = 2, 11
ESTABLISHED, CLOSE_WAIT, LISTEN = 1, 8, 10
STATES = 1 << ESTABLISHED | 1 << CLOSE_WAIT | 1 << LISTEN
# struct inet_diag_req_v2, and the beginning of struct inet_diag_msg up to the peer's address
_REQUEST = struct.Struct("=BBBxI48x")
_FOUND = struct.Struct("=BBBB")
_ENDS = struct.Struct(">HH16x16s")
_OWN_END = struct.Struct(">H2x16s")
# what an address for IPv4 begins with on a socket for IPv6
_MAPPED = bytes(10) + b"\xff\xff"
_FOUND_BYTES = 72
# idiag_rqueue
_QUEUED = struct.Struct("=56xI")
# struct tcp_info: last_data_sent and last_data_recv in milliseconds, bytes_acked and bytes_received
_INFO = struct.Struct("=44xI4xI64xQQ")


def inbound(channel: Socket, gateways: Collection[IPv4Network] = ()) -> tuple[Connection, ...]:
    """Return the connections that clients have opened to listening sockets in a namespace.

    Args:
        channel: a SOCK_DIAG socket of the namespace.
        gateways: the subnets from which the gateways of routes connect.

    Raises:
        OSError: the kernel refuses.
    """
    listening: set[int] = set()
    open_: list[tuple[int, Connection]] = []
    for family in (socket.AF_INET, socket.AF_INET6):
        for state, port, (peer, peer_port), values in _sockets(channel, family):
            if state == LISTEN:
                listening.add(port)
                continue
            info = values.get(INFO, b"")
            if len(info) < _INFO.size:
                continue
            sent_ms, received_ms, acknowledged, received = _INFO.unpack_from(info)
            connection = Connection(
                since_sent_ms=sent_ms,
                since_received_ms=received_ms,
                acknowledged_bytes=acknowledged,
                received_bytes=received,
                gateway_port=peer_port if peer is not None and any(peer in each for each in gateways) else 0,
            )
            open_.append((port, connection))
    return tuple(connection for port, connection in open_ if port in listening)


def listeners(channel: Socket) -> list[tuple[IPv4Address, int]]:
    """Return the addresses and ports at which a namespace accepts connections over IPv4. Raises OSError."""
    found = []
    for family in (socket.AF_INET, socket.AF_INET6):
        for body in channel.dump(SOCK_DIAG_BY_FAMILY, _REQUEST.pack(family, socket.IPPROTO_TCP, 0, 1 << LISTEN)):
            port, address = _OWN_END.unpack_from(body, _FOUND.size)
            is_dual_stack = not any(address) and not any(dict(attributes(body[_FOUND_BYTES:])).get(V6_ONLY, b""))
            if family == socket.AF_INET:
                found.append((IPv4Address(address[:4]), port))
            elif is_dual_stack or address.startswith(_MAPPED):
                found.append((IPv4Address(address[-4:]), port))
    return found


def has_unaccepted_connections(channel: Socket) -> bool:
    """Whether connections wait in the queue of any listener of a namespace. Raises OSError."""
    queued = 0
    for family in (socket.AF_INET, socket.AF_INET6):
        for body in channel.dump(SOCK_DIAG_BY_FAMILY, _REQUEST.pack(family, socket.IPPROTO_TCP, 0, 1 << LISTEN)):
            queued += _QUEUED.unpack_from(body)[0]
    return queued > 0


def _sockets(
    channel: Socket, family: int
) -> Iterator[tuple[int, int, tuple[IPv4Address | None, int], dict[int, bytes]]]:
    request = _REQUEST.pack(family, socket.IPPROTO_TCP, 1 << (INFO - 1), STATES)
    for body in channel.dump(SOCK_DIAG_BY_FAMILY, request):
        state = _FOUND.unpack_from(body)[1]
        port, peer_port, peer = _ENDS.unpack_from(body, _FOUND.size)
        if family == socket.AF_INET6:
            peer = peer[len(_MAPPED) :] if peer.startswith(_MAPPED) else b""
        yield state, port, (IPv4Address(peer[:4]) if peer else None, peer_port), dict(attributes(body[_FOUND_BYTES:]))
