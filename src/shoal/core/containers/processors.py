"""How the kernel counts a container's processors and their time."""

from __future__ import annotations

# the kernel's default
REALTIME_PERIOD_MICROSECONDS = 1_000_000


def numbers_of_set(text: str) -> frozenset[int]:
    """Return the numbers in a set such as `0-2,4`."""
    # as bits, so that many long ranges cost little
    bits = 0
    for part in filter(None, text.split(",")):
        first, _, last = part.partition("-")
        bits |= (1 << int(last or first) + 1) - 1 >> int(first) << int(first)
    return frozenset(number for number in range(bits.bit_length()) if bits >> number & 1)
