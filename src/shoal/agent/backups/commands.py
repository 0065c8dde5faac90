"""Runs the commands that make, load and check a dump, so that none goes on after its request has ended."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import IO

from shoal.core.backups.dump import dump_arguments
from shoal.engine.protocol import ContainerStream, Engine
from shoal.errors import Conflict, NotFound
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.threads import STREAM_THREADS, uninterrupted
from shoal.model.containers.streams import ExecConfig

MAX_COMMAND_SECONDS = 6 * 3600.0
MAX_COMPLAINT_BYTES = 500
INPUT_CHUNK_BYTES = 256 << 10
MAX_KILL_ROUNDS = 25
EXIT_PERIOD_SECONDS = 0.02


async def run_command(
    engine: Engine,
    container_id: str,
    purpose: str,
    command: str,
    *,
    source: IO[bytes] | None = None,
    on_output: Callable[[bytes], Awaitable[None]] | None = None,
    max_silence_seconds: float = MAX_COMMAND_SECONDS,
) -> None:
    """Run a shell command in a container, with `source` as its input. Raises Conflict unless it exits with 0."""
    arguments = dump_arguments(command)
    config = ExecConfig(arguments=arguments, attach_stdin=source is not None, attach_stdout=True, attach_stderr=True)
    exec_id = (await engine.execs.create(container_id, config)).id
    starting, limit = asyncio.create_task(engine.execs.start(exec_id)), asyncio.timeout(MAX_COMMAND_SECONDS)
    feeding: asyncio.Task[None] | None = None
    try:
        stream = await asyncio.shield(starting)
        assert stream is not None, "it isn't detached"
        feeding = asyncio.create_task(_feed(stream, source))
        async with limit:
            complaint = await _read(stream, on_output, max_silence_seconds)
            while (record := engine.execs.get(exec_id)).running:  # noqa: ASYNC110 - its exit follows its output at once
                await asyncio.sleep(EXIT_PERIOD_SECONDS)
        if feeding.done():
            # the command can't tell an input that could not be read from a complete one
            feeding.result()
    except TimeoutError:
        if limit.expired():
            raise Conflict(f"the {purpose} command has not ended within {MAX_COMMAND_SECONDS / 3600:g} hours") from None
        raise Conflict(f"the {purpose} command has printed nothing for {max_silence_seconds / 60:g} minutes") from None
    finally:
        await uninterrupted(_end(engine, exec_id, starting, feeding))
    if record.exit_code != 0:
        raise Conflict(f"the {purpose} command exited with code {record.exit_code}: {one_line(complaint)}")


def one_line(output: bytes) -> str:
    """Return the end of a program's output, for a message."""
    return " ".join(output[-MAX_COMPLAINT_BYTES:].decode(errors="replace").split()) or "it gave no reason"


async def _feed(stream: ContainerStream, source: IO[bytes] | None) -> None:
    try:
        while source is not None and (data := await STREAM_THREADS.run(source.read, INPUT_CHUNK_BYTES)):
            await stream.write(data)
    finally:
        await stream.close_input()


async def _read(
    stream: ContainerStream, on_output: Callable[[bytes], Awaitable[None]] | None, max_silence_seconds: float
) -> bytes:
    """Return the end of standard error. Raises TimeoutError."""
    complaint = b""
    while True:
        async with asyncio.timeout(max_silence_seconds):
            piece = await stream.read()
        if piece is None:
            return complaint
        if piece.stream == "stderr":
            complaint = (complaint + piece.data)[-MAX_COMPLAINT_BYTES:]
        elif on_output is not None:
            await on_output(piece.data)


async def _end(
    engine: Engine, exec_id: str, starting: Awaitable[ContainerStream | None], feeding: asyncio.Task[None] | None
) -> None:
    stream = await starting
    with contextlib.suppress(NotFound):
        if (record := engine.execs.get(exec_id)).running and record.pid:
            await _kill_tree(record.pid)
    await cancel_and_wait(feeding)
    if stream is not None:
        await stream.close()


async def _kill_tree(root_pid: int) -> None:
    """Kill a process with its descendants.

    Children go first, so that their parents collect them. An orphan would go to the container's main process, and
    PostgreSQL takes any child that was killed for a crash, and drops all connections.
    """
    for rounds_left in reversed(range(MAX_KILL_ROUNDS)):
        parents = await asyncio.to_thread(_process_tree, root_pid)
        if not parents:
            return
        # a loop may keep starting new children
        for pid in parents.keys() - set(parents.values() if rounds_left else ()):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        await asyncio.sleep(EXIT_PERIOD_SECONDS)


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
