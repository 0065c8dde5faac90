"""Resolves the name by which a user refers to a node."""

from __future__ import annotations

from shoal.client.connection import Client
from shoal.errors import ShoalError


def resolve(client: Client, name: str) -> str:
    """Return this node's id for `self`, and any other name unchanged.

    Raises:
        ShoalError: this node isn't a manager.
    """
    if name != "self":
        return name
    own = client.get("/info")["Swarm"].get("NodeID", "")
    if own:
        return str(own)
    client.get("/nodes")
    raise ShoalError("node ID not found in /info")
