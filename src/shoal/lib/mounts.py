"""Reads the kernel's table of mounts. Unlike `stat`, this doesn't wait for the server of a network filesystem."""

from __future__ import annotations

import os
import re
from pathlib import Path

_OCTAL = re.compile(r"\\([0-7]{3})")


def read_mountinfo() -> str:
    """Return the mounts of this process's namespace, as described in proc_pid_mountinfo(5)."""
    return os.fsdecode(Path("/proc/self/mountinfo").read_bytes())


def mounts_below(root: Path, mountinfo: str, filesystem: str = "") -> list[Path]:
    """Return the mounts below a directory, newest first; only those whose type begins with `filesystem`."""
    lines = (line for line in mountinfo.split("\n") if line and line.partition(" - ")[2].startswith(filesystem))
    places = [_OCTAL.sub(lambda found: chr(int(found[1], 8)), line.split(" ")[4]) for line in lines]
    return [Path(place) for place in reversed(places) if place.startswith(f"{root}/")]
