"""The command is a client on macOS and Windows, too: it imports nothing that only Linux has."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest

from shoal.cli import windows
from shoal.cli.fleet.remote import Remote
from shoal.cli.stacks.files import load_project
from shoal.core.fleet.hosts import parse_target
from shoal.engine.signals import parse_signal
from tests import without_linux


@pytest.mark.parametrize(
    ("words", "text"),
    [
        ("--import-all --help", "Swarm Commands"),
        ("-H unix:///nowhere service ls", "Cannot connect"),
        ("-H unix:///nowhere doctor", "Cannot connect"),
        ("lab up", "needs Linux: run it in Lima"),
        ("install", "needs Linux"),
    ],
)
def test_commands_answer_without_linux(words: str, text: str) -> None:
    command = [sys.executable, "-P", without_linux.__file__, *words.split()]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "Traceback" not in done.stderr, done.stderr
    assert text in done.stdout + done.stderr


def test_a_stack_on_a_drive_finds_its_files_and_gives_nodes_linux_paths(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(windows, "IS_WINDOWS", True)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "c:/shop").mkdir(parents=True)
    (tmp_path / "c:/shop/.env").write_text("FOLDER=data")
    (tmp_path / "c:/shop/compose.yaml").write_text("services: {web: {image: a, volumes: ['./${FOLDER}:/data']}}")
    assert "/c/shop/data" in str(load_project([r"C:\shop\compose.yaml"], (), ()).values)


def test_the_table_of_signals_is_that_of_linux() -> None:
    assert {name: parse_signal(name) for name in signal.Signals.__members__} == signal.Signals.__members__


def test_the_remote_shell_takes_words_as_they_are() -> None:
    remote, words = Remote(parse_target("me@a"), "/none"), ["a b", "$(echo x)", "'; \"", "*"]
    *_, host, line = remote.command_line("printf", r"%s\n", *words)
    assert host == "a"
    assert subprocess.run(["sh", "-c", line], capture_output=True, text=True, check=True).stdout.splitlines() == words
    remote.needs_sudo = True
    assert "exec sudo -n id -u" in remote.command_line("id", "-u")[-1]
