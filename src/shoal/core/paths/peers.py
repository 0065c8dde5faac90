"""Chooses the nodes whose paths a node watches, so that probes don't grow with the square of a swarm. Pure."""

from __future__ import annotations

from collections.abc import Collection

# In a swarm of up to nine nodes, these are all others. In a larger one, each node is still watched by eight.
NEXT_PEERS = 8
MAX_FURTHER_PEERS = 8


def peers_to_watch(own_number: int, others: Collection[int], in_use: Collection[int]) -> list[int]:
    """Return the nodes that follow this one in a ring of all numbers, and then those with tasks that it sends to."""
    ring = sorted(others, key=lambda number: (number < own_number, number))
    further = [number for number in ring[NEXT_PEERS:] if number in in_use]
    return ring[:NEXT_PEERS] + further[:MAX_FURTHER_PEERS]
