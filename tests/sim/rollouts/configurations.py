"""The small services whose releases the checker explores."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from typing import NamedTuple

# "defaults": a service with a port and no update config, as `shoal deploy` sends it
STRATEGIES = ("stop-first", "start-first", "canary", "timed-canary", "blue-green", "defaults")
ACTIONS = ("pause", "rollback", "continue")
KINDS = ("replicated", "global", "quorum")
# what every task of the release B does by itself
FLAWS = ("none", "crashes", "turns-unready", "never-starts")
MAX_SLOTS = 3


class Configuration(NamedTuple):
    """A service runs the release A, and is sent B. The release C is good."""

    strategy: str
    action: str
    kind: str = "replicated"
    slots: int = MAX_SLOTS
    flaw: str = "none"

    def __str__(self) -> str:
        return ",".join(map(str, self))

    @classmethod
    def parse(cls, text: str) -> Configuration:
        strategy, action, kind, slots, flaw = text.split(",")
        return cls(strategy, action, kind, int(slots), flaw)

    @property
    def max_disturbances(self) -> int:
        """The bound of the full search."""
        return 2 if self.flaw == "none" and (self.slots < MAX_SLOTS or self.action == "rollback") else 1

    @property
    def has_canary(self) -> bool:
        return self.strategy.endswith("canary")

    @property
    def starts_first(self) -> bool:
        return self.strategy not in ("stop-first", "canary") and self.kind != "quorum"


def all_configurations() -> Iterator[Configuration]:
    for values in itertools.product(STRATEGIES, ACTIONS, KINDS, range(1, MAX_SLOTS + 1), FLAWS):
        each = Configuration(*values)
        if each.strategy == "defaults" and each.action != "rollback":
            continue
        # Shoal refuses to run two tasks of a member, and fewer than three members have no majority to keep
        if each.kind != "quorum" or (each.slots == MAX_SLOTS and each.strategy not in ("start-first", "blue-green")):
            yield each
