"""Parses signals in the forms Docker accepts: `TERM`, `SIGTERM`, `15`, `RTMIN+3`."""

from __future__ import annotations

import re

from shoal.errors import InvalidArgument

SIGKILL = 9
# the exit code Docker reports for death by signal is 128 plus its number
SIGKILL_EXIT_CODE = 128 + SIGKILL

# Linux's, also where the command checks a stack on another system
_NAMES = (
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE", "ALRM", "TERM",
    "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ", "VTALRM", "PROF", "WINCH", "IO",
    "PWR", "SYS",
)  # fmt: skip
_NUMBERS = {name: number for number, name in enumerate(_NAMES, 1)} | {"IOT": 6, "CLD": 17, "POLL": 29}
_REAL_TIME = re.compile(r"RT(MIN|MAX)(?:([+-])(\d+))?")
_MAX_NUMBER = 64
# the first real-time signal the C library leaves to programs; Docker counts from here, like the kernel
_REAL_TIME_FIRST, _REAL_TIME_LAST = 34, 64


def parse_signal(text: str) -> int:
    """Return the number of a signal. Raises InvalidArgument (`invalid signal: …`)."""
    if text.isascii() and text.isdigit() and 1 <= int(text) <= _MAX_NUMBER:
        return int(text)
    name = text.strip().upper().removeprefix("SIG")
    match = _REAL_TIME.fullmatch(name)
    if match:
        base = _REAL_TIME_FIRST if match[1] == "MIN" else _REAL_TIME_LAST
        number = base + int(match[3] or 0) * (-1 if match[2] == "-" else 1)
        if _REAL_TIME_FIRST <= number <= _REAL_TIME_LAST:
            return number
    elif name in _NUMBERS:
        return _NUMBERS[name]
    raise InvalidArgument(f"invalid signal: {text}")
