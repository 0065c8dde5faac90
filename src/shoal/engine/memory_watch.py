"""Notices processes that the kernel kills for lack of memory while their container goes on.

The kernel tells of them through an eventfd (cgroups version 1) or a change of `memory.events` (version 2).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from pathlib import Path

from shoal.lib.disk import syscalls

# a container at its limit changes the file a hundred times per second
PAUSE_SECONDS = 1.0


class MemoryWatch:
    """Watches one container's memory cgroup until it is closed. Raises OSError if the kernel can't tell.

    Args:
        cgroup: directory of the container's cgroup in the memory hierarchy (version 1), or its only cgroup (2).
        tell: called on the event loop after processes were killed, or wait for memory because killing is disabled.
        is_new: also tell of what happened between the start of the run and now.
    """

    def __init__(self, cgroup: str, emit: Callable[[], None], is_new: bool = True) -> None:
        directory = Path(cgroup)
        control = directory / "memory.oom_control"
        self._file = control if control.exists() else directory / "memory.events"
        self._emit = emit
        self._count = 0 if is_new else _killed(self._file)
        self.has_emitted = False
        self._loop = asyncio.get_running_loop()
        self._pause: asyncio.TimerHandle | None = None
        self._descriptor = _eventfd(control) if control.exists() else syscalls.watch_file(self._file)
        self._resume()
        if is_new:
            self._check()

    def close(self) -> None:
        """Stop watching."""
        if self._pause is not None:
            self._pause.cancel()
        self._loop.remove_reader(self._descriptor)
        os.close(self._descriptor)

    def _resume(self) -> None:
        self._pause = None
        self._loop.add_reader(self._descriptor, self._check)

    def _check(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(self._descriptor, 4096)
        self._loop.remove_reader(self._descriptor)
        self._pause = self._loop.call_later(PAUSE_SECONDS, self._resume)
        # the cgroup may be gone
        with contextlib.suppress(OSError):
            count = _killed(self._file)
            if count > self._count:
                self.has_emitted = True
                self._emit()
            self._count = count


def _killed(file: Path) -> int:
    """Return how many processes were killed, plus one while others wait for memory."""
    fields = dict(line.split() for line in file.read_text().splitlines())
    return int(fields.get("oom_kill", 0)) + int(fields.get("under_oom", 0))


def _eventfd(control: Path) -> int:
    descriptor = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
    try:
        with control.open() as file:
            control.with_name("cgroup.event_control").write_text(f"{descriptor} {file.fileno()}")
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor
