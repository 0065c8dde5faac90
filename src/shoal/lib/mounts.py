"""Reads the kernel's table of mounts. Unlike `stat`, this doesn't wait for the server of a network filesystem."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import NamedTuple

_OCTAL = re.compile(r"\\([0-7]{3})")


class MountEntry(NamedTuple):
    """`root`: the directory of its filesystem that it shows at `place`."""

    id: str
    parent_id: str
    device: str
    root: str
    place: str
    is_read_only: bool


def read_mountinfo(pid: int | None = None) -> str:
    """Return the mounts of this process's namespace, or of another's, as described in proc_pid_mountinfo(5)."""
    return os.fsdecode(Path(f"/proc/{pid or 'self'}/mountinfo").read_bytes())


def parse_mountinfo(mountinfo: str) -> list[MountEntry]:
    entries = []
    for line in filter(None, mountinfo.split("\n")):
        id_, parent_id, device, root, place, options = line.split(" ")[:6]
        entries.append(MountEntry(id_, parent_id, device, _plain(root), _plain(place), "ro" in options.split(",")))
    return entries


def mount_id_of(descriptor: int) -> str:
    """Return the id of the mount in which a file was opened."""
    details = Path(f"/proc/self/fdinfo/{descriptor}").read_text()
    return details.partition("mnt_id:")[2].split()[0]


def mounts_below(root: Path, mountinfo: str, filesystem: str = "") -> list[Path]:
    """Return the mounts below a directory, newest first; only those whose type begins with `filesystem`."""
    lines = (line for line in mountinfo.split("\n") if line and line.partition(" - ")[2].startswith(filesystem))
    places = [_place(line) for line in lines]
    return [Path(place) for place in reversed(places) if place.startswith(f"{root}/")]


def mount_roots(mountinfo: str, filesystem: str) -> dict[str, str]:
    """Return for each mount of a type which directory of its filesystem it shows."""
    lines = (line for line in mountinfo.split("\n") if line.partition(" - ")[2].startswith(f"{filesystem} "))
    return {_place(line): line.split(" ")[3] for line in lines}


def is_mounted_after(path: Path, other: Path, mountinfo: str) -> bool:
    """Whether the filesystem that has a path has a later mount than all of the other's. Neither path has links."""
    devices = [_device(line) for line in mountinfo.split("\n") if line]
    latest = {device: position for position, device in enumerate(devices)}
    first, second = (latest.get(_device(_mount_of(each, mountinfo)), 0) for each in (path, other))
    return first > second


def filesystem_of(path: Path, mountinfo: str) -> str:
    """Return the type of the filesystem that has a path without links, empty if it isn't listed."""
    return _mount_of(path, mountinfo).partition(" - ")[2].partition(" ")[0]


def _mount_of(path: Path, mountinfo: str) -> str:
    places = {str(each) for each in (path, *path.parents)}
    above = [line for line in mountinfo.split("\n") if line and _place(line) in places]
    # of mounts in the same place, the last one covers the others
    return max(reversed(above), key=lambda line: len(_place(line)), default="")


def _device(line: str) -> str:
    return line.split(" ")[2] if line else ""


def _place(line: str) -> str:
    return _plain(line.split(" ")[4])


def _plain(path: str) -> str:
    return _OCTAL.sub(lambda found: chr(int(found[1], 8)), path) if "\\" in path else path
