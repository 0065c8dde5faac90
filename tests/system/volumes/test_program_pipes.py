"""The pipes of rsync, restic and tar are closed exactly once, and a busy one holds up no other task.

A second close fails harmlessly, unless another thread has just been given that number. So the tests look at the calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from shoal.daemon.event_loop import EventLoop
from shoal.engine.volumes.transfer.programs import result_of, started

pytestmark = pytest.mark.ci

ROOT = Path("/")
PIPE = subprocess.PIPE


async def finish() -> None:
    async with started(["sh", "-c", "echo result; echo remark >&2; exit 3"], ROOT, stdout=PIPE) as process:
        assert await result_of(process) == (3, b"result\n", "remark\n")


async def leave_unread() -> None:
    async with started(["yes"], ROOT, stdout=PIPE) as process:
        assert await process.stdout.read(1) == b"y"


async def time_out() -> None:
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(0), started(["sleep", "infinity"], ROOT, stdout=PIPE) as process:
            await result_of(process)
    assert process.returncode < 0


async def start_by_the_loop() -> None:
    process = await asyncio.create_subprocess_exec("cat", stdin=PIPE, stdout=PIPE, stderr=PIPE)
    assert await process.communicate(b"text") == (b"text", b"")


ENDINGS = {ending.__name__: ending for ending in (finish, leave_unread, time_out, start_by_the_loop)}


def open_descriptors() -> set[str]:
    return {entry.name for entry in Path("/proc/self/fd").iterdir()}


@pytest.mark.parametrize("ending", ENDINGS)
def test_no_descriptor_is_closed_twice(ending: str, tmp_path: Path) -> None:
    calls = tmp_path / "calls"
    subprocess.run(["strace", "--trace=close", f"--output={calls}", sys.executable, __file__, ending], check=True)
    closes = calls.read_text().splitlines()
    assert closes
    assert [call for call in closes if "EBADF" in call] == []


@pytest.mark.parametrize("ending", [finish, leave_unread, time_out])
def test_no_descriptor_stays_open(ending) -> None:
    with asyncio.Runner(loop_factory=EventLoop) as runner:
        # the loop opens some of its own on first use
        runner.run(ending())
        before = open_descriptors()
        runner.run(ending())
        assert open_descriptors() <= before


def test_other_tasks_run_while_a_pipe_always_has_more() -> None:
    async def read() -> None:
        async with started(["echo", "more than is read"], ROOT, stdout=PIPE) as process:
            await process.wait()
            other = asyncio.Event()
            asyncio.get_running_loop().call_soon(other.set)
            assert await process.stdout.read(4) == b"more"
            assert other.is_set()

    with asyncio.Runner(loop_factory=EventLoop) as runner:
        runner.run(read())


if __name__ == "__main__":
    with asyncio.Runner(loop_factory=EventLoop) as traced:
        traced.run(ENDINGS[sys.argv[1]]())
