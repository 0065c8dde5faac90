"""Runs other programs, and waits for conditions."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from shoal.recipes.postgres.records import Failure

POLL_SECONDS = 0.5
MAX_COMPLAINT_CHARACTERS = 700


def say(text: str) -> None:
    sys.stderr.write(f"{text}\n")


def run(
    *words: str | Path, text: str = "", variables: Mapping[str, str] = {}, timeout_seconds: float | None = None
) -> str:
    """Return a program's output for the input `text`. Raises Failure."""
    name = Path(words[0]).name
    try:
        done = subprocess.run(
            words,
            input=text,
            env={**os.environ, **variables},
            capture_output=True,
            errors="replace",
            timeout=timeout_seconds,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise Failure(f"{name} has not ended within {timeout_seconds} s") from None
    if done.returncode:
        raise Failure(f"{name} failed: {last_words(done.stderr or done.stdout)}")
    return done.stdout.strip()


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
