"""Keeps bulk data from filling the queue of a slow link, in which the requests of visitors would have to wait too.

Linux's usual TCP, CUBIC, sends faster until that queue overflows. BBR doesn't. Where the kernel lacks BBR or a route
forbids it, the connection's rate is limited while its round trip is longer than usual.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct

from shoal.lib.tcp.state import TcpSocket, TcpState, read_tcp_state, try_tcp_option

MAX_QUEUE_US = 50_000
# so that a transfer also ends if others keep the queue full
MIN_BYTES_PER_SECOND = 64 << 10
INITIAL_WINDOW_SEGMENTS = 10
UNLIMITED = 0xFFFF_FFFF
SLOWER, FASTER = 0.75, 1.1
BUSY_PERIOD_SECONDS, IDLE_PERIOD_SECONDS = 0.1, 5.0
# TCP heeds it without the fq queueing discipline since Linux 4.13
_SO_MAX_PACING_RATE = 47


def use_bbr(connection: TcpSocket) -> bool:
    """Return whether a connection uses BBR now. A route's own choice replaces one that is made before connecting."""
    return try_tcp_option(connection, socket.TCP_CONGESTION, b"bbr")


def keep_queue_short(connection: TcpSocket | None) -> None:
    """Use BBR for a connection, or else pace it until it is closed."""
    if connection is not None and not use_bbr(connection):
        _keep_pacing(connection)


def next_bytes_per_second(state: TcpState) -> int:
    """Return the rate at which a connection may send until it is looked at again."""
    limit = min(state.max_bytes_per_second, UNLIMITED)
    if state.round_trip_us - state.min_round_trip_us > MAX_QUEUE_US:
        return max(MIN_BYTES_PER_SECOND, min(limit, int(state.delivered_bytes_per_second * SLOWER)))
    return min(int(limit * FASTER), UNLIMITED)


def pace(connection: TcpSocket) -> bool:
    """Adjust a connection's rate once, and return whether it has much to send. Raises OSError."""
    state = read_tcp_state(connection)
    if not state.unsent_bytes and state.unacknowledged_segments < INITIAL_WINDOW_SEGMENTS:
        # the rate of a sender that has little to say tells nothing about the link
        return False
    connection.setsockopt(socket.SOL_SOCKET, _SO_MAX_PACING_RATE, struct.pack("I", next_bytes_per_second(state)))
    return True


def _keep_pacing(connection: TcpSocket, waited_seconds: float = 0.0) -> None:
    with contextlib.suppress(OSError):
        is_busy = pace(connection)
        # a manager has thousands of idle connections
        wait_seconds = (
            BUSY_PERIOD_SECONDS if is_busy else min(waited_seconds + BUSY_PERIOD_SECONDS, IDLE_PERIOD_SECONDS)
        )
        asyncio.get_running_loop().call_later(wait_seconds, _keep_pacing, connection, wait_seconds)
