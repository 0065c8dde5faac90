"""Identifiers: 25 characters in base 36, like those of Docker Swarm.

17 random bytes, with the highest bit set, are written in base 36. Characters 1 to 25 are the id, with about 129 bits of
entropy.
"""

from __future__ import annotations

import secrets
from collections.abc import Callable

ID_LENGTH = 25
ID_RANDOM_BYTES = 17
# how much of an id, a container's included, appears in tables and in the kernel's names
SHORT_ID_LENGTH = 12
_DIGITS = "0123456789abcdefghijklmnopqrstuvwxyz"

RandomBytes = Callable[[int], bytes]


def to_base36(number: int, width: int = 0) -> str:
    """Format a non-negative `number` in base 36, padded with leading zeros to `width`."""
    if number < 0:
        raise ValueError("base 36 needs a non-negative number")
    digits = ""
    while number:
        digits = _DIGITS[number % 36] + digits
        number //= 36
    return digits.rjust(width, "0")


class Ids:
    """Generates ids from a source of random bytes, which the simulation replaces."""

    def __init__(self, random_bytes: RandomBytes = secrets.token_bytes) -> None:
        self._random_bytes = random_bytes

    def new(self) -> str:
        """Return a new id of 25 characters `[0-9a-z]`."""
        raw = bytearray(self._random_bytes(ID_RANDOM_BYTES))
        raw[0] |= 0x80
        return to_base36(int.from_bytes(raw, "big"))[1 : ID_LENGTH + 1]

    def new_hex(self, byte_count: int = 32) -> str:
        """Return `byte_count` random bytes in hexadecimal, for ids of containers and images."""
        return self._random_bytes(byte_count).hex()

    def random_bytes(self, byte_count: int) -> bytes:
        return self._random_bytes(byte_count)
