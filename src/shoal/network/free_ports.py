"""Finds free ports on the host for published ports."""

from __future__ import annotations

import errno
import socket

ALLOCATED = "port is already allocated"


def find_free_port(protocol: str) -> int:
    """Return a port on which nothing on this node is listening."""
    with _probe(protocol) as probe:
        probe.bind(("", 0))
        port: int = probe.getsockname()[1]
    return port


def why_taken(protocol: str, port: int, address: str = "") -> str:
    """Return why a port can't be used on one of the node's addresses, or on all (empty); empty if it can."""
    with _probe(protocol, socket.AF_INET6 if ":" in address else socket.AF_INET) as probe:
        try:
            probe.bind((address, port))
        except OSError as error:
            return "cannot assign requested address" if error.errno == errno.EADDRNOTAVAIL else ALLOCATED
    return ""


def _probe(protocol: str, family: socket.AddressFamily = socket.AF_INET) -> socket.socket:
    kind = socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM
    probe = socket.socket(family, kind)
    if kind == socket.SOCK_STREAM:
        # lingering connections of an earlier listener don't block the port
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return probe
