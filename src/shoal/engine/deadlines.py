"""Has the keeper kill or thaw containers at a time, whatever becomes of the daemon. Times are `Clock.boot_seconds`."""

from __future__ import annotations

from collections.abc import Callable

from shoal.engine.keeper_client import KeeperClient
from shoal.engine.runtime.freezer import is_frozen, thaw_command
from shoal.engine.runtime.host import Host
from shoal.errors import Conflict


class KeeperDeadlines:
    """`cgroup_of` returns the cgroup of a container. Containers are named by their full ids."""

    def __init__(self, keeper: KeeperClient, host: Callable[[], Host], cgroup_of: Callable[[str], str]) -> None:
        self._keeper = keeper
        self._host = host
        self._cgroup_of = cgroup_of

    async def kill_at(self, container_id: str, at_seconds: float) -> None:
        """Let a container run, and start, until then; or until a later time that it has. Raises ShoalError."""
        await self._request(container_id, kill_at=at_seconds)

    async def end_lease(self, container_id: str) -> None:
        """Take `kill_at` back. Raises ShoalError."""
        if "error" in await self._keeper.request("end-lease", repeat=True, id=container_id):
            raise Conflict(self._keeper.outdated_text("automatic failovers"))

    async def thaw_at(self, container_id: str, at_seconds: float | None, *, is_brief: bool = False) -> None:
        """End a pause then, or as soon as this daemon dies; with None, no longer. Raises ShoalError.

        A brief pause has a deadline of its own, so that its end doesn't cancel that of a backup's pause.
        """
        file, text = thaw_command(self._host(), self._cgroup_of(container_id))
        thaw = None if at_seconds is None else {"at": at_seconds, "file": str(file), "text": text, "is_brief": is_brief}
        await self._request(f"{container_id}/brief" if is_brief else container_id, thaw=thaw)

    def is_frozen(self, container_id: str) -> bool:
        """Whether the kernel still holds a paused container."""
        return is_frozen(self._host(), self._cgroup_of(container_id))

    async def _request(self, container_id: str, **fields: object) -> None:
        if "error" in await self._keeper.request("deadline", repeat=True, id=container_id, **fields):
            raise Conflict(self._keeper.outdated_text("leases and pauses"))
