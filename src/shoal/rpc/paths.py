"""What a node has learnt about its paths to managers."""

from __future__ import annotations

import asyncio
import math
import random
from collections import deque
from collections.abc import Callable, Iterable

# a path is lossy if its links have lost so many segments within this time
LOSSY_SEGMENTS, LOSSY_SECONDS = 3, 15.0
# A refusal usually means that the daemon has stopped. One that lasts may come from a firewall between two hosts.
REFUSAL_TUNNEL_PERIOD_SECONDS = 2.0


class ManagerPaths:
    """Managers are named by the addresses of their node ports.

    Attributes:
        other_managers: returns those that may be asked for tunnels.
        replaces_stalled_links: whether a stalled link gets a successor before it counts as silent.
    """

    def __init__(self) -> None:
        self.other_managers: Callable[[], Iterable[str]] = tuple
        self.replaces_stalled_links = True
        self._intermediaries: dict[str, str] = {}
        self._refused_at: dict[str, float] = {}
        self._losses: dict[str, deque[float]] = {}

    def intermediary_to(self, address: str) -> str:
        """Return the manager that has passed on the latest connection to another; empty if that was direct."""
        return self._intermediaries.get(address, "")

    def intermediaries_to_try(self, address: str) -> list[str]:
        """Return the managers to ask for a tunnel to another one, the most promising first."""
        managers = list(self.other_managers())
        others = [each for each in managers if each != address] if address in managers else []
        random.shuffle(others)
        return sorted(others, key=lambda each: each != self.intermediary_to(address))

    def note_connection(self, address: str, intermediary: str) -> None:
        self._intermediaries[address] = intermediary
        self._refused_at.pop(address, None)

    def note_failure(self, address: str) -> None:
        self._intermediaries.pop(address, None)

    def note_refusal(self, address: str) -> bool:
        """Note that a direct connection was refused; return whether to try a tunnel nevertheless."""
        now = asyncio.get_running_loop().time()
        is_due = now - self._refused_at.setdefault(address, now) >= REFUSAL_TUNNEL_PERIOD_SECONDS
        if is_due:
            self._refused_at[address] = now
        return is_due or bool(self.intermediary_to(address))

    def note_loss(self, address: str, segments: int) -> None:
        """Note segments that arrived only when they were repeated."""
        times = self._losses.setdefault(address, deque([-math.inf] * LOSSY_SEGMENTS, LOSSY_SEGMENTS))
        times.extend([asyncio.get_running_loop().time()] * min(segments, LOSSY_SEGMENTS))

    def is_any_lossy(self) -> bool:
        since = asyncio.get_running_loop().time() - LOSSY_SECONDS
        return any(times[0] > since for times in self._losses.values())
