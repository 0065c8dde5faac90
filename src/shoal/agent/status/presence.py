"""Finds out when this node was off or had no leader. When all hosts lose their power, nobody else can tell."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
from pathlib import Path

import msgspec

from shoal.core.history.absences import MAX_ABSENCES
from shoal.lib.clock import Clock
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.monitoring import FromLeader
from shoal.model.status.incidents import DAEMON_CRASH, HOST_CRASH, NO_LEADER, SHUTDOWN, Absence

FILE_NAME = "presence.json"
FILE_BYTES = 2048
# how exactly the start of a power cut is known
MARK_SECONDS = 15.0
# an election takes less
MIN_LEADERLESS_SECONDS = 15.0


class _Mark(Struct):
    node_id: str
    ran_at_ns: int
    was_shut_down: bool
    # kept here too, since the next power cut may come before a leader has heard of them
    absences: tuple[Absence, ...]


class Presence:
    """A part of `LeaderLink`. It marks on the disk that the node runs; `exec_root` is empty after a boot."""

    def __init__(self, data_root: Path, exec_root: Path, clock: Clock) -> None:
        self.absences: tuple[Absence, ...] = ()
        self._path, self._boot_mark = data_root / FILE_NAME, exec_root / "has-run"
        self._clock = clock
        self._leaderless_since = clock.monotonic()
        self._is_shut_down = False
        # a write goes on in its thread when it is cancelled
        self._writing = threading.Lock()

    async def run(self, node_id: str) -> None:
        """Keep the mark current until cancelled, which counts as a shutdown."""
        self.absences, self._leaderless_since, self._is_shut_down = (), self._clock.monotonic(), False
        with contextlib.suppress(OSError, msgspec.DecodeError):
            self._resume(msgspec.json.decode(self._path.read_bytes(), type=_Mark), node_id)
        try:
            while True:
                await asyncio.to_thread(self._write_mark, node_id)
                await asyncio.sleep(MARK_SECONDS)
        except asyncio.CancelledError:
            self._is_shut_down = True
            await asyncio.to_thread(self._write_mark, node_id)
            raise

    async def serve(self) -> None:
        seconds = self._clock.monotonic() - self._leaderless_since
        if seconds >= MIN_LEADERLESS_SECONDS:
            self._add(NO_LEADER, self._clock.now_ns() - round(seconds * SECOND_NS))
        try:
            await asyncio.Event().wait()
        finally:
            self._leaderless_since = self._clock.monotonic()

    async def handle(self, message: FromLeader) -> None:
        """The answers to the leader's checks carry the absences."""

    def _resume(self, mark: _Mark, node_id: str) -> None:
        if mark.node_id == node_id:
            self.absences = mark.absences
            crash = DAEMON_CRASH if self._boot_mark.exists() else HOST_CRASH
            self._add(SHUTDOWN if mark.was_shut_down else crash, mark.ran_at_ns)

    def _add(self, kind: str, began_ns: int) -> None:
        # a host without a battery boots with a clock that is behind
        absence = Absence(kind=kind, began_ns=began_ns, ended_ns=max(began_ns, self._clock.now_ns()))
        self.absences = (*self.absences, absence)[-MAX_ABSENCES:]

    def _write_mark(self, node_id: str) -> None:
        with self._writing, contextlib.suppress(OSError):
            self._boot_mark.touch(0o600)
            mark = _Mark(
                node_id=node_id,
                ran_at_ns=self._clock.now_ns(),
                was_shut_down=self._is_shut_down,
                absences=self.absences,
            )
            # overwritten in place, which also works on a full disk
            with open(os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_DSYNC, 0o600), "wb") as file:  # noqa: PTH123
                file.write(msgspec.json.encode(mark).ljust(FILE_BYTES))
