"""Finds out whether a program has a port of this host."""

from __future__ import annotations

import errno
import socket


def is_port_busy(protocol: str, port: int) -> bool:
    """Whether something listens on a TCP or UDP port, at any address of IPv4."""
    with socket.socket(type=socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM) as probe:
        # connections that have ended don't count
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
        try:
            probe.bind(("", port))
        except OSError as error:
            return error.errno == errno.EADDRINUSE
    return False
