"""Gives a container its stop signal, and waits for as long as it may take to end."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Awaitable, Callable
from pathlib import Path

from shoal.core.containers.programs import Process, handles_signal, launched_programs, may_wrap_program
from shoal.engine.live import ContainerEntry
from shoal.engine.protocol import Overtime
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import replace

POLL_SECONDS = 0.1
# a container decides how many processes it has
MAX_DEPTH, MAX_CHILDREN, MAX_COMMAND_BYTES = 8, 32, 1024


async def signal_and_wait(
    live: ContainerEntry,
    number: int,
    grace_seconds: float,
    signal_main: Callable[[], Awaitable[object]],
    overtime: Overtime | None,
) -> float | None:
    """Return None if the container has ended, or else how many seconds it has had."""
    loop, container = asyncio.get_running_loop(), live.container
    began_at = loop.time()
    looks_inside = container.config.signals_programs and not container.state.paused
    before = await asyncio.to_thread(read_process, container.state.pid) if looks_inside or overtime else None
    programs = launched_programs(before) if before is not None and looks_inside else []
    if not programs:
        await signal_main()
    waits: list[asyncio.Future[object]] = [asyncio.ensure_future(live.ended.wait())]
    signalling = asyncio.create_task(_signal_in_turn(programs, number, signal_main)) if programs else None
    try:
        await asyncio.wait(waits, timeout=None if grace_seconds < 0 else grace_seconds)
        if overtime is not None and not waits[0].done():
            after = await asyncio.to_thread(read_process, container.state.pid)
            if before is not None and after is not None and handles_signal(before, after, number):
                waits.append(asyncio.ensure_future(overtime()))
                await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
                grace_seconds = round(loop.time() - began_at)
        return None if waits[0].done() else grace_seconds
    finally:
        await cancel_and_wait(signalling, *waits)


async def _signal_in_turn(programs: list[Process], number: int, signal_main: Callable[[], Awaitable[object]]) -> None:
    """The main process gets the signal once the programs have ended, or its script might go on to another command."""
    for program in programs:
        with contextlib.suppress(ProcessLookupError):
            os.kill(program.pid, number)
    while any(Path(f"/proc/{program.pid}").exists() for program in programs):  # noqa: ASYNC110
        await asyncio.sleep(POLL_SECONDS)
    # it usually ends by itself, with the program's exit code
    await asyncio.sleep(POLL_SECONDS)
    await signal_main()


def read_process(pid: int, depth: int = 0) -> Process | None:
    """Return a process, with its children if it may wrap a program; None if it has ended. Blocking."""
    directory = Path(f"/proc/{pid}")
    try:
        with (directory / "cmdline").open("rb") as file:
            # npm puts its whole command into the first argument
            words = file.read(MAX_COMMAND_BYTES).replace(b"\0", b" ").decode(errors="replace").split()
        mask = int((directory / "status").read_bytes().partition(b"\nSigCgt:")[2].split()[0], 16)
    except (OSError, IndexError):
        return None
    caught = frozenset(bit + 1 for bit in range(mask.bit_length()) if mask >> bit & 1)
    executable = ""
    # a process that has just ended has none
    with contextlib.suppress(OSError):
        executable = (directory / "exe").readlink().name
    process = Process(pid=pid, words=tuple(words[:2]), executable=executable, caught=caught)
    if depth == MAX_DEPTH or not may_wrap_program(process):
        return process
    pids: list[bytes] = []
    # a kernel without CONFIG_PROC_CHILDREN lacks these files, and a thread may end at any time
    with contextlib.suppress(OSError):
        for path in directory.glob("task/*/children"):
            pids += path.read_bytes().split()
    children = (read_process(int(child), depth + 1) for child in pids[:MAX_CHILDREN])
    return replace(process, children=tuple(filter(None, children)))
