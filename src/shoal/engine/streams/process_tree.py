"""Ends a command that runs in a container, without disturbing the container's main process."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import signal
import time
from collections.abc import Iterable
from pathlib import Path

from shoal.engine.keeper.processes import is_runnable

# after each round; they grow to 2 s in all, since a parent on a busy host is slow to collect a child
PAUSES_SECONDS = tuple(0.02 * 1.1**number for number in range(25))
# in each round; a process only stops once it gets the processor, which a limit on CPU time can delay
MAX_STOPPING_SECONDS = 0.5
STOPPING_PERIOD_SECONDS = 0.001


async def kill_tree(root_pid: int) -> None:
    """Kill a process with its descendants.

    Children go first, so that their parents collect them. An orphan would go to the container's main process, and
    PostgreSQL takes any child that was killed for a crash, and drops all connections.
    """
    # What outlasts its children is a loop. After Ctrl-C, a shell collects its child, and starts no other.
    for number in (signal.SIGINT, signal.SIGKILL):
        for pause_seconds in PAUSES_SECONDS:
            parents = await asyncio.to_thread(_process_tree, root_pid)
            if not parents:
                return
            await asyncio.to_thread(_kill_childless, root_pid, _parents_first(parents))
            await asyncio.sleep(pause_seconds)
        parents = await asyncio.to_thread(_process_tree, root_pid)
        _send(number, parents.keys() & parents.values())
        _send(number, parents.keys() - parents.values())
        await asyncio.sleep(PAUSES_SECONDS[-1])


def _parents_first(parents: dict[int, int]) -> list[int]:
    ordered = [pid for pid, parent in parents.items() if parent not in parents]
    while children := [pid for pid, parent in parents.items() if parent in ordered and pid not in ordered]:
        ordered += children
    return ordered


def _kill_childless(root_pid: int, pids: list[int]) -> None:
    """Kill those of a tree's processes that have no child. `pids` has parents before their children. Blocking.

    The tree is stopped meanwhile, because a process that runs can get a child at any moment. Parents stop first and
    continue last, so that none of them sees its child stopped: a shell with job control would go on without the child.
    """
    deadline = time.monotonic() + MAX_STOPPING_SECONDS
    try:
        stopped = set(itertools.takewhile(lambda pid: _stop(pid, deadline), pids))
        parents = _process_tree(root_pid)
        childless = parents.keys() - parents.values()
        _send(signal.SIGKILL, stopped & childless)
    finally:
        _send(signal.SIGCONT, reversed(pids))


def _stop(pid: int, deadline: float) -> bool:
    """Stop a process, and return whether it has ceased to run in time. Blocking."""
    _send(signal.SIGSTOP, [pid])
    while is_runnable(pid):
        if time.monotonic() > deadline:
            return False
        time.sleep(STOPPING_PERIOD_SECONDS)
    return True


def _send(number: signal.Signals, pids: Iterable[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def _process_tree(root_pid: int) -> dict[int, int]:
    """Return a process, its descendants and the rest of its session, each with its parent. Blocking."""
    relatives: dict[int, tuple[int, int]] = {}
    for path in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError, ValueError):
            _state, parent, _group, session = (path / "stat").read_bytes().rpartition(b")")[2].split()[:4]
            relatives[int(path.name)] = int(parent), int(session)
    tree = {root_pid}
    while more := {pid for pid, others in relatives.items() if tree.intersection(others)} - tree:
        tree |= more
    return {pid: relatives[pid][0] for pid in tree if pid in relatives}
