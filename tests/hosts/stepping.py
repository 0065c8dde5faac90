"""Runs `shoal migrate switch` or `back` one step at a time, so that a fault comes exactly between two steps."""

from __future__ import annotations

import contextlib
import select
import signal
import time
from collections.abc import Iterator

from shoal.cli.migrate.carrier import LOG
from tests.hosts.machine import POLL_SECONDS, Machine
from tests.system.fleet.laptop import COMMAND_SECONDS, Laptop

CARRIER = "-f -- '--her[e]'"
# Real-time priority stops the carrier before it gets the processor again. All of it ends with its input.
HALT_AFTER_EACH_STEP = f"""
chrt --fifo --pid 1 $$; echo watching >>{LOG}
tail --pid $$ -n 1 -f {LOG} | while read -r line; do pkill -STOP {CARRIER}; echo "$line"; done &
cat >/dev/null
"""


class SteppedMove:
    """A command on the laptop, and its carrier: the process that does the work on the manager."""

    def __init__(self, manager: Machine, laptop: Laptop, *words: str) -> None:
        self._manager = manager
        self._watcher = manager.start(HALT_AFTER_EACH_STEP)
        assert self._watcher.stdout.readline() == b"watching\n"
        self._command = laptop.start("migrate", *words)

    def steps(self) -> Iterator[str]:
        """Yield what the carrier has just done, while it stands still. The move has to succeed."""
        while True:
            deadline = time.monotonic() + COMMAND_SECONDS
            while not select.select([self._watcher.stdout], [], [], POLL_SECONDS)[0]:
                assert self._command.poll() in (None, 0, -signal.SIGKILL), self._command.stdout.read()
                assert time.monotonic() < deadline, "the carrier reports no further step"
            print(line := self._watcher.stdout.readline().decode().strip(), flush=True)
            step = line.partition(" s  ")[2]
            assert step, line
            assert not step.startswith("failed"), line
            if not (is_last := step.startswith("the group runs in")):
                yield step
            self._manager.run(f"pkill -CONT {CARRIER} || true")
            if is_last:
                return

    def close(self) -> None:
        """Kill the carrier wherever it is."""
        self._manager.run(f"pkill -KILL {CARRIER} || true")
        with self._watcher, self._command, contextlib.suppress(ProcessLookupError):
            self._command.send_signal(signal.SIGTERM)
