"""The keeper's side of leases, which goes on whatever becomes of the daemon."""

from __future__ import annotations

from collections import Counter

from shoal.errors import InvalidArgument
from tests.sim.cluster.engine import KILLED
from tests.sim.cluster.host import Host


class LeaseKeeper:
    """Kills the containers of a host when their leases end, and counts them in `seen`. Unless it `is_stuck`."""

    def __init__(self, host: Host, seen: Counter[str]) -> None:
        self._engine, self._loop, self._seen = host.engine, host.loop, seen
        self._kills: dict[str, float] = {}
        self.is_stuck = False
        host.engine.deadlines = self
        host.engine.check_start = self._check_lease

    async def kill_at(self, container_id: str, at_seconds: float) -> None:
        self._kills[container_id] = max(at_seconds, self._kills.get(container_id, 0.0))
        self._loop.call_at(at_seconds, self._enforce, container_id, context=self._loop.neutral)

    async def end_lease(self, container_id: str) -> None:
        self._kills.pop(container_id, None)

    def wake(self) -> None:
        self.is_stuck = False
        for container_id in list(self._kills):
            self._enforce(container_id)

    def _enforce(self, container_id: str) -> None:
        is_due = self._kills.get(container_id, float("inf")) <= self._loop.now + 1e-6
        if container_id in self._engine.runs and is_due and not self.is_stuck:
            self._seen["tasks killed by their lease"] += 1
            self._engine.finish(container_id, KILLED)

    def _check_lease(self, container_id: str) -> None:
        if self._kills.get(container_id, float("inf")) <= self._loop.now:
            raise InvalidArgument("its lease ran out before it could start")
