"""Decides when a change under Patroni has failed. Patroni itself keeps trying for ever to start a server."""

from __future__ import annotations

import time

from shoal.recipes.postgres import patroni, volume
from shoal.recipes.postgres.server import accepts_clients
from shoal.recipes.postgres.serving import GROWING, Serving
from shoal.recipes.postgres.task import Task

GROWTH_SECONDS, SETTINGS_SECONDS = 45, 120
# the fingerprint with which this member was last ready
PROVEN = volume.VOLUME / "proven-settings"


class Probation:
    def __init__(self, task: Task, serving: Serving) -> None:
        self._task, self._serving = task, serving
        self._hopeful_at = time.monotonic()

    def judge(self) -> None:
        """Go back to one member, or raise SystemExit, upon which Shoal rolls the update back. Raises Failure."""
        history = self._serving.history
        if history is None or history.members == 1 or not volume.has_data(history):
            self._hopeful_at = time.monotonic()
        elif GROWING.exists():
            self._serving.judge_growth(has_failed=time.monotonic() > self._hopeful_at + GROWTH_SECONDS)
        elif not PROVEN.exists() or PROVEN.read_text() != self._task.fingerprint:
            self._judge_settings(is_up=accepts_clients(volume.directory_of(history)))

    def _judge_settings(self, *, is_up: bool) -> None:
        is_recovering = not is_up and patroni.is_recovering()
        if self._serving.passes("readiness"):
            volume.write_file(PROVEN, self._task.fingerprint)
        # without a primary, the settings need not be the cause
        elif is_recovering or patroni.passes("health") or not any(each.is_primary for each in self._serving.others()):
            self._hopeful_at = time.monotonic()
        elif time.monotonic() > self._hopeful_at + SETTINGS_SECONDS:
            raise SystemExit(f"the server has not started with the new settings within {SETTINGS_SECONDS} s")
