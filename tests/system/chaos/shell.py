"""Runs the lines of a drill in bash, and keeps them. All changes go through here, so the script repeats them all."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.system.chaos.witness.evidence import Command

FUNCTIONS = Path(__file__).with_name("functions.sh").read_text()
COMMAND_SECONDS = 240


class Shell:
    """Attributes: `script`, the lines that repeat the drill; `transcript`, the same with times and output."""

    def __init__(
        self, directory: Path, environment: Mapping[str, str], command_seconds: float = COMMAND_SECONDS
    ) -> None:
        self.command_seconds = command_seconds
        self.directory = directory
        self.environment = environment
        self.script: list[str] = []
        self.transcript: list[str] = []

    def run(self, line: str) -> Command:
        self.script.append(line)
        command = self._run_with_transcript(line)
        if not command.succeeded:
            self.script.append(f"# exited with {command.exit_code}")
        return command

    @contextlib.contextmanager
    def meanwhile(self, line: str) -> Iterator[None]:
        """Run a line in the background, and wait for it at the end of the block."""
        self.script.append(f"({line}) &")
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(self._run_with_transcript, line)
            yield
        self.script.append("wait")
        command = running.result()
        assert command.succeeded, str(command)

    @contextlib.contextmanager
    def waiting(self) -> Iterator[None]:
        """Make the script pause for as long as the block takes."""
        began = time.monotonic()
        try:
            yield
        finally:
            self.script.append(f"sleep {time.monotonic() - began:.1f}")

    def look(self, line: str) -> Command:
        """Run a line that changes nothing, and leave it out of the script."""
        with subprocess.Popen(
            ["bash", "-c", f"{FUNCTIONS}\n{line}"],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as process:
            try:
                output, errors = process.communicate(timeout=self.command_seconds)
            except subprocess.TimeoutExpired as error:
                printed = (error.stdout or b"")[-400:]
                raise AssertionError(f"`{line}` did not end within {self.command_seconds} s: {printed!r}") from None
            finally:
                if process.returncode is None:
                    os.killpg(process.pid, signal.SIGKILL)
        return Command(line, process.returncode, output.strip(), errors.strip())

    def _run_with_transcript(self, line: str) -> Command:
        time_of_day, began = time.strftime("%T", time.gmtime()), time.monotonic()
        command = self.look(line)
        head = f"{time_of_day} ({began:.1f}, {time.monotonic() - began:.1f} s, exit {command.exit_code}) $ {line}"
        self.transcript += filter(None, (head, command.output[-2000:], command.errors[-2000:]))
        return command
