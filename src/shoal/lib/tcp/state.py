"""What the kernel knows about a TCP connection."""

from __future__ import annotations

import errno
import socket
import struct
from typing import NamedTuple, Protocol

# the fields of `TcpState` in struct tcp_info (linux/tcp.h), whose last one came with Linux 4.19
_TCP_INFO = struct.Struct("=2xB21xI24xII8xI28xI8xQ24xII8xQ48xI")


class TcpSocket(Protocol):
    """A socket, or what an event loop shows of one."""

    def fileno(self) -> int: ...

    def setsockopt(self, level: int, option: int, value: int | bytes, /) -> None: ...

    def getsockopt(self, level: int, option: int, size: int, /) -> bytes: ...


class TcpState(NamedTuple):
    """`timeouts_in_a_row`: of the oldest unacknowledged segment. `needless_repeats`: segments that arrived twice."""

    timeouts_in_a_row: int = 0
    unacknowledged_segments: int = 0
    last_data_ms: int = 0
    last_acknowledgement_ms: int = 0
    round_trip_us: int = 0
    repeated_segments: int = 0
    max_bytes_per_second: int = 0
    unsent_bytes: int = 0
    min_round_trip_us: int = 0
    delivered_bytes_per_second: int = 0
    needless_repeats: int = 0

    @property
    def unheard_seconds(self) -> float:
        """For how long nothing has come from the peer's host."""
        return min(self.last_data_ms, self.last_acknowledgement_ms) / 1000

    @property
    def lost_segments(self) -> int:
        return self.repeated_segments - self.needless_repeats


def read_tcp_state(connection: TcpSocket) -> TcpState:
    """Return the state of a connection. Raises OSError if it is closed, or isn't TCP."""
    _require_open(connection)
    information = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
    return TcpState(*_TCP_INFO.unpack(information.ljust(_TCP_INFO.size, b"\0")))


def try_tcp_option(connection: TcpSocket, option: int, value: int | bytes) -> bool:
    """Set an option of TCP; return False if the kernel refuses it, or the connection is closed."""
    try:
        _require_open(connection)
        connection.setsockopt(socket.IPPROTO_TCP, option, value)
    except OSError:
        return False
    return True


def _require_open(connection: TcpSocket) -> None:
    if connection.fileno() < 0:
        # uvloop's sockets would raise ValueError
        raise OSError(errno.EBADF, "the connection is closed")
