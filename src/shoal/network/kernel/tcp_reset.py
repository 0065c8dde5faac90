"""Ends TCP connections whose other end is dead, for programs that only wait and so would never notice. Blocking."""

from __future__ import annotations

import contextlib
import errno
import socket
import struct
from collections.abc import Collection, Iterable
from ipaddress import IPv6Address

from shoal.network.kernel.conntrack import Flow
from shoal.network.kernel.netlink import Message, Socket
from shoal.network.kernel.sock_diag import ESTABLISHED, SOCK_DIAG_BY_FAMILY

SOCK_DESTROY = 21
# struct inet_diag_req_v2, which ends with the same struct inet_diag_sockid that is near the start of each answer
_REQUEST = struct.Struct("=BBxxI48s")
_SOCKET_ID = slice(4, 52)
_ENDS = struct.Struct(">HH16x16s")
# headers without options; the kernel fills in the length, identification and checksum of IP's (raw(7))
_IP_HEADER = struct.Struct(">B7xBB2x8s")
_TCP_HEADER = struct.Struct(">HH8xBBHH2x")
_IP_VERSION_AND_LENGTH, _TIME_TO_LIVE = 0x45, 64
_TCP_LENGTH, _SYN, _ACK, _WINDOW = 0x50, 0x02, 0x10, 1024


def abort_sockets(channel: Socket, connections: Collection[tuple[int, str, int]]) -> None:
    """Abort established sockets, as `ss --kill` does. Those whose peers have closed in good order are left to be read.

    Args:
        channel: a SOCK_DIAG socket of their namespace.
        connections: each with its own port, and its peer's address and port.

    Raises:
        OSError: the kernel refuses, for example because it lacks CONFIG_INET_DIAG_DESTROY.
    """
    for family in (socket.AF_INET, socket.AF_INET6):
        query = (family, socket.IPPROTO_TCP, 1 << ESTABLISHED)
        for body in list(channel.dump(SOCK_DIAG_BY_FAMILY, _REQUEST.pack(*query, b""))):
            port, peer_port, peer = _ENDS.unpack_from(body[_SOCKET_ID])
            if (port, _address(family, peer), peer_port) in connections:
                request = _REQUEST.pack(*query, body[_SOCKET_ID])
                channel.execute([Message(SOCK_DESTROY, 0, request, (errno.ENOENT, errno.ESTALE))])


def _address(family: int, packed: bytes) -> str:
    if family == socket.AF_INET:
        return socket.inet_ntoa(packed[:4])
    return str(IPv6Address(packed).ipv4_mapped or socket.inet_ntop(family, packed))


def prompt_clients(flows: Iterable[Flow]) -> None:
    """Make the clients of deleted IPv4 flows send a segment, which is then answered with a reset. Raises OSError.

    A reset needs the right sequence number, which only the client knows. It answers a segment that has a wrong one with
    an acknowledgement that has the right one.
    """
    with socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_RAW) as raw:
        for flow in flows:
            # one client that can't be reached is no reason to skip the others
            with contextlib.suppress(OSError):
                raw.sendto(_stray_acknowledgement(flow), (flow.source[0], 0))


def _stray_acknowledgement(flow: Flow) -> bytes:
    addresses = socket.inet_aton(flow.destination_address) + socket.inet_aton(flow.source[0])
    # Towards this node's containers, a segment that starts a flow would be masqueraded. A SYN-ACK starts none.
    flags = _ACK if flow.source == flow.translated_source else _SYN | _ACK
    fields = (flow.destination_port, flow.source[1], _TCP_LENGTH, flags, _WINDOW)
    summed = addresses + struct.pack(">HH", socket.IPPROTO_TCP, _TCP_HEADER.size) + _TCP_HEADER.pack(*fields, 0)
    # the one's complement sum of 16-bit words is their number modulo 0xFFFF
    checksum = -int.from_bytes(summed, "big") % 0xFFFF
    header = _IP_HEADER.pack(_IP_VERSION_AND_LENGTH, _TIME_TO_LIVE, socket.IPPROTO_TCP, addresses)
    return header + _TCP_HEADER.pack(*fields, checksum)
