"""The remedy of a failed restore from a pool repeats what was attempted."""

from __future__ import annotations

from shoal.errors import Conflict
from tests.sim.cluster.light.pool import Pool
from tests.sim.standby.copied import Copied
from tests.unit.volumes.swarm import spec_of


def test_the_remedy_is_a_failover_while_the_source_is_down(swarm, monkeypatch):
    async def refuse(*_):
        raise Conflict("no space")

    def remedy():
        return next(each.remedy for each in swarm.findings() if each.cause == "failed-transfer")

    copied = Copied(swarm, spec_of())
    copied.lose_home()
    monkeypatch.setattr(Pool, "_clone_snapshot", refuse)
    copied.fail_over(fails=True)
    assert "shoal node failover h2" in remedy()
    assert "lost-writes" not in {each.cause for each in swarm.findings()}
    swarm.switch_on(copied.home)
    swarm.until(lambda: "shoal volume restore" in remedy(), 30)
