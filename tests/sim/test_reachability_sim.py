"""Every manager says how many more may fail, although followers don't talk to each other."""

import pytest

from tests.sim.cluster.full_world import FullWorld


class LostFollowerWorld(FullWorld):
    is_frozen = False

    async def _live(self) -> None:
        await self._found()
        await self.pass_time(5.0)
        managers = [host for host in self.hosts if host.manager is not None]
        lost = next(host for host in managers if host is not self.leader())

        def opinions() -> set[tuple[str, int]]:
            others = [host.manager for host in managers if host is not lost]
            return {(each.reachability(lost.node_id), each.consensus_status().members_reachable) for each in others}

        if self.is_frozen:
            lost.process.is_stopped = True
        else:
            lost.power_off()
        await self.until(lambda: opinions() == {("unreachable", len(managers) - 1)}, 60, opinions)
        lost.power_off()
        lost.power_on()
        lost.boot()
        await self.until(lambda: opinions() == {("reachable", len(managers))}, 60, opinions)


@pytest.mark.parametrize("is_frozen", [False, True])
def test_all_managers_know_of_a_lost_follower(is_frozen):
    world = LostFollowerWorld(0)
    world.is_frozen = is_frozen
    assert not world.run().judge.broken
