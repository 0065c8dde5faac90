"""Kills or unpauses containers at deadlines that the engine keeps extending, since `shoald` may hang or be dead.

It kills a container whose lease has run out, and thaws one that was paused for a backup. Times are seconds of
CLOCK_BOOTTIME, which goes on while the machine is suspended. They are kept in a file, for the next keeper.
"""

from __future__ import annotations

import contextlib
import os
import signal
import time
from collections.abc import Mapping
from typing import Any

from shoal.engine.keeper import processes
from shoal.engine.keeper.containers import KeeperContainer

# The timeout of epoll doesn't count a suspension.
MAX_WAIT_SECONDS = 0.5
MIN_WAIT_SECONDS = 0.01


class Deadlines:
    """The deadlines by container, kept in the file `path`."""

    def __init__(self, path: str, containers_directory: str) -> None:
        self._path = path
        self._containers_directory = containers_directory
        saved = processes.read_json(path)
        saved = saved if saved.get("boot") == processes.boot_id() else {}
        self._kills: dict[str, float] = saved.get("kills", {})
        # each has the time, and the file and the text that thaw
        self._thaws: dict[str, dict[str, Any]] = saved.get("thaws", {})
        self._pausers: dict[str, int] = {}
        # an engine that starts now would take a frozen container for one that a user has paused
        for container_id in [each for each, thaw in self._thaws.items() if thaw.get("is_brief")]:
            self._thaw(container_id)

    def set(self, message: Mapping[str, Any], client: int) -> None:
        """Take an engine's request. A lease never gets shorter; a thaw without a time is cancelled."""
        container_id = str(message["id"])
        if "kill_at" in message:
            self._kills = {
                each: at
                for each, at in self._kills.items()
                if os.path.isdir(f"{self._containers_directory}/{each}")  # noqa: PTH112 - pathlib is a large import
            }
            self._kills[container_id] = max(message["kill_at"], self._kills.get(container_id, 0.0))
        elif message["thaw"] is None:
            self._thaws.pop(container_id, None)
        else:
            self._thaws[container_id], self._pausers[container_id] = message["thaw"], client
        self._save()

    def end_lease(self, container_id: str) -> None:
        """Let a container run without a lease."""
        if self._kills.pop(container_id, None) is not None:
            self._save()

    def has_run_out(self, container_id: str) -> bool:
        """Whether a container had a lease, and must not run any more."""
        return container_id in self._kills and self._kills[container_id] <= _now()

    def forget_client(self, client: int) -> None:
        """Thaw at once what an engine has paused that is gone."""
        for container_id in [each for each, pauser in self._pausers.items() if pauser == client]:
            self._thaw(container_id)

    def enforce(self, containers: Mapping[str, KeeperContainer], timeout_seconds: float) -> float:
        """Do what is due; return how long to wait for events, at most `timeout_seconds`."""
        leased = [containers[each] for each in self._kills if each in containers]
        for container in leased:
            if container.is_running and self.has_run_out(container.id):
                container.send_signal(signal.SIGKILL)
        for container_id in [each for each, thaw in self._thaws.items() if thaw["at"] <= _now()]:
            self._thaw(container_id)
        times: list[float] = [
            *(self._kills[each.id] for each in leased),
            *(thaw["at"] for thaw in self._thaws.values()),
        ]
        if not times:
            return timeout_seconds
        return min(timeout_seconds, MAX_WAIT_SECONDS, max(min(times) - _now(), MIN_WAIT_SECONDS))

    def _thaw(self, container_id: str) -> None:
        self._pausers.pop(container_id, None)
        if (thaw := self._thaws.pop(container_id, None)) is not None:
            # without the file, the container has ended
            with contextlib.suppress(OSError), open(thaw["file"], "r+") as file:  # noqa: PTH123
                file.write(thaw["text"])
            self._save()

    def _save(self) -> None:
        content = {"boot": processes.boot_id(), "kills": self._kills, "thaws": self._thaws}
        try:
            processes.write_json(self._path, content, sync=False)
        except OSError as error:
            processes.complain(f"cannot save the deadlines of containers: {error}")


def _now() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)
