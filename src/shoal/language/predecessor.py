"""Names the one earlier release whose programs work with this one (docs/adr/0021)."""

from __future__ import annotations

import re

from shoal import __version__

PREDECESSOR = "0.9"
# the highest feature level of a log entry that it can apply
PREDECESSOR_LEVEL = 9


def release_of(version: str) -> tuple[int, ...]:
    """Return the first two numbers, such as (0, 8). The versions of one release differ only in corrections."""
    return tuple(int(number) for number in re.findall(r"[0-9]+", version)[:2])


def why_too_old(subject: str, version: str) -> str:
    """Return why a program can't work with this release; empty if it can. The first releases name no version."""
    if release_of(version) >= release_of(PREDECESSOR):
        return ""
    runs = f"Shoal {version}" if version else "an early Shoal"
    return f"{subject} runs {runs}, which doesn't work with {__version__}: install Shoal {PREDECESSOR} there first"
