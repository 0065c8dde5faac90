"""A killed command leaves no orphan to the container's main process."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator

import pytest

from shoal.engine.streams import process_tree
from tests.waiting import wait_for

# Like a container's main process, it gets the orphans. It prints the command's pid, and at the end their number.
MAIN_PROCESS = """
import contextlib, os, subprocess, sys
from shoal.engine.keeper.processes import become_subreaper

become_subreaper()
command = subprocess.Popen(sys.argv[1:], stderr=subprocess.DEVNULL, start_new_session=True)
print(command.pid, file=sys.stderr, flush=True)
children = set()
with contextlib.suppress(ChildProcessError):
    while True:
        children.add(os.wait()[0])
print("orphans:", len(children - {command.pid}))
"""


@contextlib.contextmanager
def leaving_no_orphan(*command: str) -> Iterator[tuple[int, subprocess.Popen]]:
    """Yield the command's pid and the main process, once the command has printed "ready"."""
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", MAIN_PROCESS, *command], text=True, **pipes) as main:
        pid = int(main.stderr.readline())
        assert main.stdout.readline() == "ready\n"
        yield pid, main
        assert main.communicate(timeout=60)[0] == "orphans: 0\n"


@pytest.mark.parametrize(
    "command",
    [
        ("sh", "-c", "sh -c 'echo ready; while :; do :; done'; true"),
        ("bash", "-mc", "sh -c 'echo ready; exec sleep 700'; true"),
        ("script", "-qec", "echo ready; exec sleep 700", "/dev/null"),
    ],
    ids=["busy", "job control", "terminal"],
)
def test_a_command_ends_without_orphans(command):
    with leaving_no_orphan(*command) as (pid, _):
        asyncio.run(process_tree.kill_tree(pid))


@pytest.mark.parametrize(
    "wrapper", [(), ("flock", "/dev/null"), ("su", "root", "-c", 'exec "$0" "$@"', "--"), ("timeout", "700")]
)
@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize("loop", ["until sleep 700; do sleep 1; done", "(while :; do sleep 700; done); true"])
def test_a_loop_ends_without_orphans(wrapper, shell, loop):
    if "su" in wrapper and os.getuid():
        wrapper = ("setsid", "--fork", "--wait")
    with leaving_no_orphan(*wrapper, shell, "-c", f"echo ready; {loop}") as (pid, _):
        asyncio.run(process_tree.kill_tree(pid))


def test_a_shell_that_starts_a_program_just_after_it_was_seen_without_one_collects_that_program(monkeypatch):
    look = process_tree._process_tree

    def look_just_before_the_start(root_pid):
        monkeypatch.setattr(process_tree, "_process_tree", look)
        before = look(root_pid)
        print("start", file=main.stdin, flush=True)
        wait_for(lambda: len(look(root_pid)) > len(before), "the shell has a child")
        return before

    monkeypatch.setattr(process_tree, "_process_tree", look_just_before_the_start)
    with leaving_no_orphan("sh", "-c", "echo ready; read line; sleep 700; true") as (pid, main):
        asyncio.run(process_tree.kill_tree(pid))
