"""Tells whether a program listens on a Unix socket."""

from __future__ import annotations

import socket
from pathlib import Path


def is_answered(path: Path) -> bool:
    """Whether a program listens there. Never waits, not even for one that accepts no connections."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
        try:
            probe.connect(str(path))
        except BlockingIOError:
            # its queue is full
            return True
        except OSError:
            return False
    return True
