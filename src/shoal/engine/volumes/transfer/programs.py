"""Runs rsync, restic and what they start, so that none outlives its caller or the daemon."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shutil
import signal
import socket
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from shoal.engine.pressure.background import BACKGROUND
from shoal.errors import Conflict
from shoal.lib.subprocesses import Process, start_process
from shoal.lib.supervise import gather
from shoal.lib.threads import uninterrupted

READ_BYTES = 64 << 10
MAX_ERROR_BYTES = 16 << 10
MAX_MESSAGE_CHARACTERS = 600


class Ended(NamedTuple):
    """`errors`: the first lines of standard error."""

    code: int
    output: bytes
    errors: str

    @property
    def message(self) -> str:
        """What the program has complained about, on one line."""
        # restic repeats an error for each retry, with another delay
        plain = (re.sub(r", retrying after \S+:", ":", line.strip()) for line in self.errors.splitlines())
        lines = dict.fromkeys(filter(None, plain))
        text, half = " / ".join(lines) or f"exit code {self.code}", MAX_MESSAGE_CHARACTERS // 2
        # rsync names the cause first, ssh last
        return text if len(text) <= MAX_MESSAGE_CHARACTERS else f"{text[:half]} … {text[-half:]}"


def require(program: str, package: str = "") -> None:
    """Raise Conflict unless a program is installed."""
    if shutil.which(program) is None:
        raise Conflict(f"{program} is not installed on {socket.gethostname()}: apt install {package or program}")


@contextlib.asynccontextmanager
async def started(
    words: Sequence[str],
    directory: Path,
    variables: Mapping[str, str] | None = None,
    grace_seconds: float = 0.0,
    **streams: Any,
) -> AsyncIterator[Process]:
    """Provide a running program. When the block ends, it has `grace_seconds` after a SIGINT, and is then killed."""
    require(words[0])
    require("setpriv", "util-linux")
    process = start_process(
        ("setpriv", "--pdeathsig", "KILL", "--", *BACKGROUND.prefix(), *words),
        cwd=directory,
        env={"PATH": os.environ.get("PATH", os.defpath), "LC_ALL": "C", **(variables or {})},
        start_new_session=True,
        **{"stdin": asyncio.subprocess.DEVNULL, "stderr": asyncio.subprocess.PIPE, **streams},
    )
    try:
        yield process
    finally:
        try:
            if process.returncode is None:
                await uninterrupted(_end(process, grace_seconds))
        finally:
            process.close_pipes()


async def _end(process: Process, grace_seconds: float) -> None:
    with contextlib.suppress(ProcessLookupError, TimeoutError):
        if grace_seconds:
            process.send_signal(signal.SIGINT)
            async with asyncio.timeout(grace_seconds):
                await result_of(process)
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    await result_of(process)


async def result_of(
    process: Process,
    harmless: bytes = b"",
    on_output: Callable[[bytes], None] | None = None,
    on_errors: Callable[[str], None] = lambda _errors: None,
) -> Ended:
    """Wait for a program's end. Errors whose lines end in `harmless` are left out, however many there are.

    `on_errors` gets all of them so far, whenever there are more.
    """

    async def read_errors() -> bytes:
        kept = rest = b""
        while process.stderr is not None and (data := await process.stderr.read(MAX_ERROR_BYTES)):
            *lines, rest = (rest[-MAX_ERROR_BYTES:] + data).split(b"\n")
            kept += b"".join(line + b"\n" for line in lines if not (harmless and line.endswith(harmless)))
            kept = kept[:MAX_ERROR_BYTES]
            on_errors(kept.decode(errors="replace"))
        return kept + rest

    async def read_output() -> bytes:
        output = bytearray()
        while process.stdout is not None and (data := await process.stdout.read(READ_BYTES)):
            output += data
            if on_output is not None:
                on_output(data)
        return bytes(output)

    output, errors = await gather(read_output(), read_errors())
    return Ended(code=await process.wait(), output=output, errors=errors.decode(errors="replace"))
