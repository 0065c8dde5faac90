"""Ends a command that runs in a container, without disturbing the container's main process."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections import defaultdict
from pathlib import Path

# after each round; they grow to 2 s in all, since a parent on a busy host is slow to collect a child
PAUSES_SECONDS = tuple(0.02 * 1.1**number for number in range(25))
# a process that has outlasted so many children keeps starting new ones
LOOP_CHILDREN = 3


async def kill_tree(root_pid: int) -> None:
    """Kill a process with its descendants.

    Children go first, so that their parents collect them. An orphan would go to the container's main process, and
    PostgreSQL takes any child that was killed for a crash, and drops all connections.
    """
    children_seen: dict[int, set[int]] = defaultdict(set)
    for pause_seconds in PAUSES_SECONDS * 2:
        parents = await asyncio.to_thread(_process_tree, root_pid)
        if not parents:
            return
        for pid, parent in parents.items():
            children_seen[parent].add(pid)
        _end_lowest(parents, children_seen)
        await asyncio.sleep(pause_seconds)
    parents = await asyncio.to_thread(_process_tree, root_pid)
    _send(signal.SIGKILL, parents.keys() & parents.values())
    _send(signal.SIGKILL, parents.keys() - parents.values())
    await asyncio.sleep(PAUSES_SECONDS[-1])


def _end_lowest(parents: dict[int, int], children_seen: dict[int, set[int]]) -> None:
    """Kill the processes without children, and interrupt the loops just above them.

    After Ctrl-C, a shell collects its child, and starts no other. What only wraps a loop, such as `su` or `flock`,
    would end at once, so it gets no signal.
    """
    leaves = parents.keys() - parents.values()
    higher = {parents[pid] for pid in parents.keys() - leaves}
    loops = {pid for pid in parents.keys() - higher if len(children_seen[pid] - parents.keys()) >= LOOP_CHILDREN}
    _send(signal.SIGINT, loops)
    # bash goes on unless its child has ended by the same signal
    _send(signal.SIGINT, {pid for pid in leaves if parents[pid] in loops})
    for pid in leaves - loops:
        _kill_if_childless(pid)


def _kill_if_childless(pid: int) -> None:
    """Look again just before the kill: while all processes were being listed, a shell may have started a program.

    A short gap remains. Stopping the process would close it, but some parents never collect a child that has stopped.
    """
    # a kernel without CONFIG_PROC_CHILDREN lacks this file
    with contextlib.suppress(OSError):
        if Path(f"/proc/{pid}/task/{pid}/children").read_bytes():
            return
    _send(signal.SIGKILL, {pid})


def _send(number: signal.Signals, pids: set[int]) -> None:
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
