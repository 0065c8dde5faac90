"""Finds the largest packets that a path carries. Pure.

Some providers drop large packets without an error, so that small answers arrive and large ones hang. A check begins
with one probe of the full size, and usually ends with its answer. Otherwise the check tries all common sizes in each
round, until ten small probes have been answered. With an MTU of 1410, it finds 1400.

Sizes are those of the packets between the hosts, with the tunnel's headers.
"""

from __future__ import annotations

from shoal.model.base import Struct, replace

CHECK_SECONDS = 20.0
# when something suggests a fault
MIN_CHECK_SECONDS = 3.0
COMMON_SIZES_BYTES = (1492, 1480, 1460, 1450, 1440, 1420, 1400, 1380, 1350, 1320, 1280, 1200, 1000, 576)
# the first probes may have been lost by chance
ROUNDS_AT_FULL_SIZE = 2
# so many large probes are hardly ever lost by chance while as many small ones pass
SMALL_ANSWERS_NEEDED = 10


class SizeCheck(Struct):
    """A check that is under way. `passed_bytes`: the largest probe that was answered."""

    full_bytes: int
    rounds: int = 0
    passed_bytes: int = 0
    small_answers: int = 0

    @property
    def is_done(self) -> bool:
        return self.passed_bytes >= self.full_bytes or self.small_answers >= SMALL_ANSWERS_NEEDED

    @property
    def has_found_limit(self) -> bool:
        """If no size at all has passed, something filters these probes, which says nothing about the MTU."""
        return 0 < self.passed_bytes < self.full_bytes


def next_round(check: SizeCheck) -> tuple[SizeCheck, list[int]]:
    """Return the check after another round, and the sizes to send in that round."""
    sizes = [check.full_bytes]
    if check.rounds >= ROUNDS_AT_FULL_SIZE:
        sizes += [size for size in COMMON_SIZES_BYTES if check.passed_bytes < size < check.full_bytes]
    return replace(check, rounds=check.rounds + 1), sizes
