"""Which data is copied, where it goes, and what a failover may do."""

from __future__ import annotations

import re

import pytest

from shoal.core.data.standby.copies import needless_snapshots
from shoal.core.data.standby.pooling import is_pooled
from shoal.lib.units import SECOND_NS
from shoal.model.specs import Placement
from shoal.model.volumes.standby import PoolSnapshot
from tests.sim.standby.copied import Copied, in_stack
from tests.unit.volumes.swarm import mount, spec_of

HOUR_NS = 3600 * SECOND_NS


@pytest.mark.parametrize(
    "spec",
    [
        spec_of(replicas=None),
        spec_of(replicas=3, labels={"quorum": "true"}),
        spec_of(replicas=3, labels={"stateful": "false"}),
        spec_of(labels={"stateful.failover": "60s"}),
    ],
)
def test_data_with_another_protection_stays_outside_the_pool(spec):
    assert is_pooled(spec_of())
    assert not is_pooled(spec)


def test_each_group_of_services_restarts_once(swarm):
    specs = (spec_of("db", "data"), spec_of("web", "uploads", "static"), spec_of("worker", "uploads"))
    Copied(swarm, *(in_stack("shop", spec) for spec in specs))
    assert not [line for line in swarm.journal if line.startswith("-")]
    for flag in ("--standby=false", "--standby"):
        swarm.journal.clear()
        said = swarm.shoal(f"swarm update {flag}")
        assert re.findall("restart once: (.*)", said) == ["db", "web, worker"]
        swarm.pass_seconds(90)
        assert sorted(swarm.journal) == ["+db.1", "+web.1", "+worker.1", "-db.1", "-web.1", "-worker.1"]


def test_the_standby_node_can_run_the_services(swarm):
    assert Copied(swarm, spec_of(placement=Placement(constraints=("node.hostname!=h3",)))).standby.name == "h4"


@pytest.mark.parametrize("fault", ["refuses", "is down"])
def test_a_standby_node_is_replaced_once_it_stays_down_or_refuses(swarm, fault):
    copied = Copied(swarm, spec_of())
    first = copied.standby
    if fault == "refuses":
        first.volumes.pool.lacks_room = True
    else:
        first.power_off()
        swarm.pass_seconds(40)
        # a change of its node doesn't restart the wait
        swarm.shoal(f"node update --label-add rack=1 {first.name}")
        assert copied.standby is first
    swarm.until(lambda: copied.standby is not first, 35)


def test_a_removed_volume_stays_required_so_that_its_copy_is_kept(swarm):
    copied = Copied(swarm, spec_of("db", "data", "logs"))
    copied.lose_volume("logs")
    assert [each["Volumes"] for each in copied.copies()] == [["data", "logs"]]


def test_a_volume_that_no_service_mounts_any_longer_may_go(swarm):
    copied = Copied(swarm, spec_of("db", "data", "logs"))
    swarm.shoal(f"service update --mount-rm {mount('logs').target} db")
    copied.lose_volume("logs")
    assert [each["Volumes"] for each in copied.copies()] == [["data"]]
    copied.lose_home()
    copied.fail_over()
    assert "no data of node h2" in copied.fail_over(fails=True)


def test_a_copy_lasts_until_its_failover_is_done(swarm):
    copied = Copied(swarm, spec_of("db", "data", "logs"))
    standby = copied.standby
    copied.lose_home()
    assert copied.standby is standby
    swarm.shoal("node failover --detach --accept-losses h2")
    assert "being restored" in copied.failovers()[0][1]
    swarm.pass_seconds(20)
    assert swarm.places("db") == [standby]
    assert [each["Node"] for each in copied.copies()] == [standby.name]


def test_a_folder_leaves_the_pool_of_a_host_that_was_failed_over(swarm):
    copied = Copied(swarm, spec_of("db", "data", "/srv/media", labels={"own-folders": "all"}))
    pool = copied.home.volumes.pool
    assert pool.stacks.keys() == {"data", "/srv/media"}
    copied.lose_home()
    copied.fail_over()
    swarm.switch_on(copied.home)
    swarm.until(lambda: pool.stacks.keys() == {"data"}, 30)


def test_stacks_that_share_a_volume_fail_over_together(swarm):
    copied = Copied(
        swarm,
        in_stack("a", spec_of("db", "data", "shared")),
        in_stack("b", spec_of("web", "own", mount("shared", read_only=True))),
    )
    copied.lose_home()
    assert copied.failovers() == [(["data", "own", "shared"], "")]


def test_each_snapshot_before_an_update_is_kept_for_a_day():
    snapshots = [PoolSnapshot(id=str(n), stack="shop", at_ns=n * HOUR_NS, deployment=n) for n in range(1, 6)]
    copies = [PoolSnapshot(id=origin, stack="shop", at_ns=0, origin_id=origin) for origin in ("kept", "gone")]

    def needless(hours: int) -> list[str]:
        return [each.id for each in needless_snapshots([*copies, *snapshots], "own", ["kept/shop"], hours * HOUR_NS)]

    assert needless(6) == ["gone"]
    assert needless(28) == ["gone", "1", "2", "3", "4"]
