"""Runs the commands that make, load and check a dump, so that none goes on after its request has ended."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import IO

from shoal.core.data.backups.dump import dump_arguments
from shoal.engine.protocol import ContainerStream, Engine
from shoal.engine.streams.process_tree import kill_tree
from shoal.errors import Conflict, NotFound
from shoal.lib.supervise import cancel_and_wait, shielded
from shoal.lib.threads import STREAM_THREADS, uninterrupted
from shoal.model.containers.streams import ExecConfig

MAX_COMMAND_SECONDS = 6 * 3600.0
MAX_COMPLAINT_BYTES, MAX_ERROR_OUTPUT_BYTES = 500, 2000
INPUT_CHUNK_BYTES = 256 << 10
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
) -> bytes:
    """Run a shell command in a container, with `source` as its input; return the end of its standard error.

    Raises Conflict unless it exits with 0.
    """
    arguments = dump_arguments(command)
    config = ExecConfig(arguments=arguments, attach_stdin=source is not None, attach_stdout=True, attach_stderr=True)
    exec_id = (await engine.execs.create(container_id, config)).id
    starting, limit = asyncio.create_task(engine.execs.start(exec_id)), asyncio.timeout(MAX_COMMAND_SECONDS)
    feeding: asyncio.Task[None] | None = None
    try:
        stream = await shielded(starting)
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
    return complaint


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
            complaint = (complaint + piece.data)[-MAX_ERROR_OUTPUT_BYTES:]
        elif on_output is not None:
            await on_output(piece.data)


async def _end(
    engine: Engine, exec_id: str, starting: Awaitable[ContainerStream | None], feeding: asyncio.Task[None] | None
) -> None:
    stream = await starting
    with contextlib.suppress(NotFound):
        if (record := engine.execs.get(exec_id)).running and record.pid:
            await kill_tree(record.pid)
    await cancel_and_wait(feeding)
    if stream is not None:
        await stream.close()
