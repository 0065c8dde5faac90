"""Finds out whether the daemon's helper processes are alive."""

from __future__ import annotations

import fcntl
import os
from pathlib import Path

from shoal.lib.unix_sockets import is_answered
from shoal.model.status.diagnosis import HelperFacts
from shoal.network.names import messages


def inspect_helpers(exec_root: Path, has_overlays: bool) -> tuple[HelperFacts, ...]:
    """Check whether the daemon's helper processes are alive.

    Args:
        exec_root: the daemon's directory for sockets.
        has_overlays: a container is on an overlay network, so the resolver is needed.
    """
    return (
        HelperFacts(
            name="keeper",
            is_alive=is_answered(exec_root / "keeper.sock"),
            # a node starts it with its first container, and one that is killed leaves its socket
            is_wanted=(exec_root / "keeper.sock").exists(),
            log=str(exec_root / "keeper.log"),
        ),
        HelperFacts(
            name="resolver",
            is_alive=_is_locked(exec_root / messages.LOCK_FILE),
            is_wanted=has_overlays,
            log=str(exec_root / messages.LOG_FILE),
        ),
    )


def _is_locked(path: Path) -> bool:
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    finally:
        os.close(descriptor)
    return False
