"""Finds kernel objects left behind by daemons that no longer exist, by the daemon marks in their names.

A daemon exists while its shoald, keeper, resolver or one of its containers is running. Blocking; changes nothing.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import socket
import subprocess
from collections.abc import Iterable, Iterator
from pathlib import Path

from shoal.lib.cgroups import pids_below
from shoal.model.status.diagnosis import Leftover
from shoal.network.settings import kernel_names_of

CGROUPS = Path("/sys/fs/cgroup")
COMMAND_SECONDS = 30.0
_TABLE = re.compile(r"shoal_([0-9a-f]{6})(_\w+)?")
_LINK = re.compile(r"(?:ingh-|shwg-|sh[il])([0-9a-f]{6})(?:-\w+)?")
_NAMESPACE = re.compile(r"ingress-([0-9a-f]{6})")
_CGROUP = re.compile(r"shoal-(?:keeper-|resolver-)?([0-9a-z]{25})")
_MODULES = ("shoal.daemon.main", "shoal.engine.keeper", "shoal.network.names", "shoal.network.proxy")


class MarkedObject:
    """A kernel object that belongs to a daemon, identified by either `mark` or `daemon_id`."""

    def __init__(self, what: str, removal: str, mark: str = "", daemon_id: str = "") -> None:
        self.what = what
        self.removal = removal
        self.mark = mark or kernel_names_of(daemon_id).mark
        self.daemon_id = daemon_id


def find_leftovers() -> tuple[Leftover, ...]:
    """Search this network namespace, the mounts and the cgroups."""
    groups = _cgroups()
    alive = {daemon_id for path, daemon_id in groups if pids_below(path)} | _running_daemons()
    found = [*_namespaces(), *_tables(), *_links()]
    found += _groups_of(groups)
    return select_leftovers(found, alive)


def select_leftovers(found: Iterable[MarkedObject], alive: Iterable[str]) -> tuple[Leftover, ...]:
    """Return the objects that belong to no living daemon, with the daemon's id if a cgroup reveals it."""
    listed = list(found)
    living = {kernel_names_of(daemon_id).mark for daemon_id in alive}
    owners = {one.mark: f"{one.daemon_id} (mark {one.mark})" for one in listed if one.daemon_id}
    return tuple(
        Leftover(owner=owners.get(one.mark, f"of the mark {one.mark}"), what=one.what, removal=one.removal)
        for one in listed
        if one.mark not in living
    )


def _namespaces() -> Iterator[MarkedObject]:
    lines = [line.split() for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    points = [Path(words[4]) for words in lines if "nsfs" in words[words.index("-") :]]
    for point in dict.fromkeys(points):
        match = _NAMESPACE.fullmatch(point.name)
        if match is not None:
            beside = sum(other.parent == point.parent for other in set(points)) - 1
            more = f" and {beside} more beside it" if beside else ""
            yield MarkedObject(
                f"the network namespace {point}{more}",
                # some of the files are links, for which umount fails
                f"umount -l {point.parent}/*; rm -r {point.parent}",
                mark=match[1],
            )


def _tables() -> Iterator[MarkedObject]:
    try:
        done = subprocess.run(
            ["nft", "-j", "list", "tables"], capture_output=True, timeout=COMMAND_SECONDS, check=False
        )
        listed = json.loads(done.stdout or b"{}").get("nftables", ())
    except (OSError, ValueError, subprocess.TimeoutExpired):
        return
    for entry in listed:
        table = entry.get("table")
        match = _TABLE.fullmatch(table["name"]) if table is not None else None
        if match is not None:
            name = f"{table['family']} {table['name']}"
            yield MarkedObject(f"the nftables table {name}", f"nft delete table {name}", mark=match[1])


def _links() -> Iterator[MarkedObject]:
    for _, name in socket.if_nameindex():
        match = _LINK.fullmatch(name)
        if match is not None:
            yield MarkedObject(f"the link {name}", f"ip link delete {name}", mark=match[1])


def _cgroups() -> list[tuple[Path, str]]:
    names = _names_in(CGROUPS)
    paths = [CGROUPS / name for name in names]
    paths += [CGROUPS / hierarchy / name for hierarchy in names for name in _names_in(CGROUPS / hierarchy)]
    return [(path, match[1]) for path in paths if (match := _CGROUP.fullmatch(path.name)) is not None]


def _names_in(directory: Path) -> list[str]:
    """Return the names in a directory, nothing if it is missing or not a directory."""
    try:
        return sorted(os.listdir(directory))  # noqa: PTH208 - only names: the entries may disappear at any time
    except OSError:
        return []


def _groups_of(groups: Iterable[tuple[Path, str]]) -> list[MarkedObject]:
    """Return one object per cgroup, though it may have a directory in several hierarchies."""
    names = {path.name: daemon_id for path, daemon_id in groups}
    return [
        MarkedObject(
            f"the cgroup {name}", f"find {CGROUPS} -depth -path '*/{name}*' -type d -exec rmdir {{}} +", daemon_id=owner
        )
        for name, owner in names.items()
    ]


def _running_daemons() -> set[str]:
    """Return the ids of daemons with a running process, found through its arguments or its open lock file."""
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        try:
            words = (process / "cmdline").read_bytes().decode(errors="replace").split("\0")
            is_ours = any(word.startswith(_MODULES) or Path(word).name == "shoald" for word in words[:4])
            if is_ours:
                directories = [lock.parent for lock in _open_files(process) if lock.name == "lock"]
                directories += [Path(word) for word in words if word.startswith("/")]
                found |= {identity for directory in directories if (identity := _identity(directory))}
        except OSError:
            continue
    return found


def _open_files(process: Path) -> Iterator[Path]:
    for link in (process / "fd").iterdir():
        with contextlib.suppress(FileNotFoundError):  # closed in the meantime
            yield link.readlink()


def _identity(data_root: Path) -> str:
    try:
        return (data_root / "daemon-id").read_text().strip()
    except OSError:
        return ""
