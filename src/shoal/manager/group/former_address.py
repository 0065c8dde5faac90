"""Finds out whether a manager that seems to have moved still runs at its former address."""

from __future__ import annotations

from shoal.model.node_port import Acknowledged, MemberHello
from shoal.rpc.dialer import Dialer

HELLO_PATH = "/hello"
HELLO_TIMEOUT_SECONDS = 2.0


async def has_twin(dialer: Dialer, address: str, node_id: str, run_id: str) -> bool:
    """Return whether another daemon answers as this node at `address`. Raises ShoalError if none answers."""
    there = await dialer.call(address, HELLO_PATH, Acknowledged(), MemberHello, HELLO_TIMEOUT_SECONDS)
    return there.node_id == node_id and there.run_id != run_id
