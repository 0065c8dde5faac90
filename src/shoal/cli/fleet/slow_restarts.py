"""Keeps the leader from replacing the tasks of a node whose daemon takes long to restart."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from shoal.cli.fleet.rolling import Rolling
from shoal.errors import ShoalError

# well within the three heartbeats for which an only manager waits after its own restart
RENEWAL_SECONDS = 5.0


@contextmanager
def granted_time(rolling: Rolling, node_id: str) -> Iterator[None]:
    """Renew the node's grant during the block (core/cluster/restarts.py)."""
    has_ended = threading.Event()

    def renew() -> None:
        while not has_ended.wait(RENEWAL_SECONDS):
            # there may be no leader for a moment
            with suppress(ShoalError):
                rolling.api.post(f"/shoal/nodes/{node_id}/grant-restart")

    threading.Thread(target=renew, daemon=True).start()
    try:
        yield
    finally:
        has_ended.set()
