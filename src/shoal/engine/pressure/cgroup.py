"""The counters and limits of memory and processes in one cgroup, of version 1 or 2. They are never on a disk."""

from __future__ import annotations

import contextlib
import os
import re
import signal
from pathlib import Path

from shoal.engine.runtime.host import Host
from shoal.engine.usage import cgroup_reader, parse_pairs
from shoal.lib.cgroups import pids_below

MEMORY, PIDS = "memory", "pids"
# where systemd mounts version 2 beside the controllers of version 1
UNIFIED = "unified"
_NO_LIMIT_FROM = 1 << 62
# a charge of several pages fails a little below the limit
_AT_LIMIT_SHARE = 0.98


class Cgroup:
    """What can't be read, as when the cgroup has gone, is 0."""

    def __init__(self, host: Host, path: str) -> None:
        self._is_v2 = host.cgroup_v2
        self._mounts = host.cgroup_mounts
        self._path = path
        self._read = cgroup_reader(host, path)
        self._limit_files = {MEMORY: "memory.max" if self._is_v2 else "memory.limit_in_bytes", PIDS: "pids.max"}

    def directory(self, controller: str) -> str:
        """Return where it is for a controller; empty if the host lacks that."""
        mounts = (each for each in self._mounts if self._is_v2 or each.endswith(f"/{controller}"))
        return next((mount + self._path for mount in mounts), "")

    def limit(self, controller: str) -> int:
        """Return 0 if there is none."""
        limit = self._number(controller, self._limit_files[controller])
        return limit if limit < _NO_LIMIT_FROM else 0

    def set_limit(self, controller: str, limit: int) -> bool:
        """Return whether the kernel has accepted it."""
        with contextlib.suppress(OSError):
            if directory := self.directory(controller):
                Path(directory, self._limit_files[controller]).write_text(str(limit))
                return True
        return False

    def used(self, controller: str) -> int:
        """Return its threads, or the bytes that the kernel can't take back by dropping caches."""
        if controller == PIDS:
            return self._number(PIDS, "pids.current")
        stat = parse_pairs(self._read(MEMORY, "memory.stat"))
        if not self._is_v2:
            return stat.get("total_rss", 0) + stat.get("total_shmem", 0)
        cached = sum(stat.get(name, 0) for name in ("active_file", "inactive_file", "slab_reclaimable"))
        return max(0, self._number(MEMORY, "memory.current") - cached)

    def cached_bytes(self) -> int:
        stat, prefix = parse_pairs(self._read(MEMORY, "memory.stat")), "" if self._is_v2 else "total_"
        return stat.get(f"{prefix}active_file", 0) + stat.get(f"{prefix}inactive_file", 0)

    def stalled_share(self) -> float:
        """Return for how much of the last ten seconds a task waited for memory.

        Linux has that since 4.20, unless PSI is switched off, and only in the hierarchy of version 2.
        """
        return _stalled_share(self._read(UNIFIED, "memory.pressure"))

    def kill(self) -> None:
        """Kill its processes."""
        for pid in pids_below(self.directory(MEMORY)):
            with contextlib.suppress(OSError):
                os.kill(pid, signal.SIGKILL)

    def peak_bytes(self) -> int:
        """Version 2 has it since Linux 5.19."""
        return self._number(MEMORY, "memory.peak" if self._is_v2 else "memory.max_usage_in_bytes")

    def kills(self) -> int:
        """Return how many of its processes were killed for lack of memory, at whichever limit."""
        events = self._read(MEMORY, "memory.events" if self._is_v2 else "memory.oom_control")
        return parse_pairs(events).get("oom_kill", 0)

    def has_hit_memory_limit(self) -> bool:
        """Whether its own limit explains a kill."""
        if self._is_v2:
            return parse_pairs(self._read(MEMORY, "memory.events")).get("oom", 0) > 0
        return 0 < self.limit(MEMORY) * _AT_LIMIT_SHARE <= self.peak_bytes()

    def change_oom_scores(self, before: int, after: int) -> None:
        """Change the score of its processes, except those that have chosen another."""
        for pid in pids_below(self.directory(MEMORY)):
            with contextlib.suppress(OSError):
                if int((file := Path(f"/proc/{pid}/oom_score_adj")).read_text()) == before:
                    file.write_text(str(after))

    def _number(self, controller: str, name: str) -> int:
        text = self._read(controller, name).strip()
        return int(text) if text.isdecimal() else 0


def stalled_share_of_host() -> float:
    """Like `Cgroup.stalled_share`, for all programs of the host."""
    try:
        return _stalled_share(Path("/proc/pressure/memory").read_text())
    except OSError:
        return 0.0


def _stalled_share(text: str) -> float:
    return float(found[1]) / 100 if (found := re.match(r"some avg10=([\d.]+)", text)) else 0.0
