"""The light world: the real store, control, leader and agents, but consensus in memory and no certificates or files."""

from __future__ import annotations

from collections.abc import Callable

from tests.sim.cluster.host import Host
from tests.sim.cluster.light.host import LightHost
from tests.sim.cluster.light.leadership import Leadership
from tests.sim.cluster.world import World


class LightWorld(World):
    has_disks = False
    host_type = LightHost

    def __init__(self, seed: int, says: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, says)
        self._count = self.chance.choice([3, 3, 4])
        needs_worker = any(app.role == "worker" for app in self.apps)
        self._managers_at_first = self.chance.choice([1, self._count - 1, 1 if needs_worker else 3])
        self.chaos_seconds = self.chance.choice([20.0, 30.0, 45.0])
        self.leadership = Leadership(self.network, self.judge, self.hosts, self.chance)
        self.leadership.commit_seconds = self.chance.choice([0.002, 0.01, 0.08])
        self.plan += f", {self._count} nodes, {self._managers_at_first} managers, {self.chaos_seconds:.0f} s"

    def leader(self) -> Host | None:
        return self.leadership.leader()

    async def change_leader(self) -> None:
        self.leadership.depose()

    async def _found(self) -> None:
        self.hosts.extend(self.host_type(self, number) for number in range(1, self._count + 1))
        self.leadership.found(self._managers_at_first, self.with_settings)
        await self.pass_time(0.5)
