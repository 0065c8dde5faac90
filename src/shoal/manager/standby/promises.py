"""What this manager has promised as a standby node (rules: core/data/standby/leases.py)."""

from __future__ import annotations

from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS


class Promises:
    """They are only in memory, so a manager that starts assumes that it has just promised every node."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._started_at_seconds = clock.boot_seconds()
        self._given_at_seconds: dict[str, float] = {}

    def give(self, node_id: str) -> None:
        self._given_at_seconds[node_id] = self._clock.boot_seconds()

    def age_ns(self, node_id: str) -> int:
        """Return how long ago a node can last have got a promise."""
        given_at_seconds = self._given_at_seconds.get(node_id, self._started_at_seconds)
        return round((self._clock.boot_seconds() - given_at_seconds) * SECOND_NS)
