"""Runs other programs, and waits for conditions."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from pathlib import Path

from shoal.recipes.postgres.records import Failure

POLL_SECONDS = 0.5
MAX_COMPLAINT_CHARACTERS = 700
# how to end each program that a thread runs within `abortable_programs`
_ENDINGS: ContextVar[list[Callable[[], None]]] = ContextVar("endings")


class ProgramFailure(Failure):
    def __init__(self, text: str, exit_code: int) -> None:
        super().__init__(text)
        self.exit_code = exit_code


def say(text: str) -> None:
    sys.stderr.write(f"{text}\n")


def run(
    *words: str | Path, text: str = "", variables: Mapping[str, str] = {}, timeout_seconds: float | None = None
) -> str:
    """Return a program's output for the input `text`. Raises Failure, or ProgramFailure."""
    name, pipe = Path(words[0]).name, subprocess.PIPE
    process = subprocess.Popen(
        words, env={**os.environ, **variables}, stdin=pipe, stdout=pipe, stderr=pipe, errors="replace", process_group=0
    )
    with process, on_abort(lambda: os.killpg(process.pid, signal.SIGKILL)):
        try:
            output, complaint = process.communicate(text, timeout_seconds)
        except subprocess.TimeoutExpired:
            process.kill()
            raise Failure(f"{name} has not ended within {timeout_seconds} s") from None
    if process.returncode:
        raise ProgramFailure(f"{name} failed: {last_words(complaint or output)}", process.returncode)
    return output.strip()


@contextlib.contextmanager
def abortable_programs() -> Iterator[Callable[[], None]]:
    """Provide a function with which another thread ends the programs that this block is running."""
    endings: list[Callable[[], None]] = []

    def abort() -> None:
        for end in endings.copy():
            with contextlib.suppress(ProcessLookupError):
                end()

    token = _ENDINGS.set(endings)
    try:
        yield abort
    finally:
        _ENDINGS.reset(token)


@contextlib.contextmanager
def on_abort(end: Callable[[], None]) -> Iterator[None]:
    endings = _ENDINGS.get([])
    endings.append(end)
    try:
        yield
    finally:
        endings.remove(end)


def kill_other_programs() -> None:
    """Kill all of this container but this process and its init. One that waits for a disk never runs again."""
    # with `pid: host`, the processes of other containers are listed too
    own = Path("/proc/self/ns/mnt").readlink()
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if int(process.name) not in (os.getpid(), os.getppid()) and (process / "ns/mnt").readlink() == own:
                os.kill(int(process.name), signal.SIGKILL)


def last_words(output: str) -> str:
    return " ".join(output.split())[-MAX_COMPLAINT_CHARACTERS:]


def comes_true(condition: Callable[[], object], seconds: float, period_seconds: float = POLL_SECONDS) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(period_seconds)
    return True
