"""`status` says whatever would make a failover lose more than it promises."""

from __future__ import annotations

import pytest

from shoal.errors import Conflict
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from tests.doubles.releasing import container
from tests.sim.cluster.light.pool import Pool
from tests.sim.standby.copied import ONLY_AT_HOME, Copied
from tests.unit.volumes.swarm import spec_of


def set_room(swarm, *, lacks_room):
    for host in swarm.hosts.values():
        host.volumes.pool.lacks_room = lacks_room


def test_data_is_named_until_it_has_a_copy_and_is_a_failure_if_that_lasts(swarm):
    set_room(swarm, lacks_room=True)
    copied = Copied(swarm, spec_of())
    assert "too little space" in copied.findings()["no-standby"]
    swarm.pass_seconds(60)
    assert copied.findings().keys() == {"lost-standby"}
    set_room(swarm, lacks_room=False)
    swarm.until(lambda: not copied.findings(), 30)


def test_a_swarm_of_one_node_has_a_risk_and_no_failure(swarm):
    for name in ("h2", "h3", "h4"):
        swarm.hosts[name].power_off()
        swarm.pass_seconds(20)
        swarm.shoal(f"node rm --force {name}")
    copied = Copied(swarm, spec_of(labels={"home": "h1"}))
    swarm.pass_seconds(120)
    assert "no other node" in copied.findings()["no-standby"]


def test_a_folder_that_shoal_has_not_created_is_named_and_refuses_the_failover(swarm):
    findings = Copied(swarm, spec_of("db", "data", "/srv/media")).findings()
    assert "/srv/media" in findings["no-standby"]
    assert "/srv/media" in findings["refused-failover"]


def test_a_constraint_that_would_refuse_the_failover_is_named(swarm):
    assert "can't run service db" in Copied(swarm, spec_of(placement=ONLY_AT_HOME)).findings()["refused-failover"]


def test_a_late_copy_counts_at_once_and_is_reported_after_a_minute(swarm):
    copied = Copied(swarm, spec_of())
    set_room(swarm, lacks_room=True)
    swarm.pass_seconds(40)
    assert 40 * SECOND_NS <= copied.protection("data").lost_ns < 50 * SECOND_NS
    assert copied.findings() == {}
    swarm.pass_seconds(30)
    assert "too little space" in copied.findings()["lagging-standby"]


@pytest.mark.parametrize(
    ("report", "cause", "text"),
    [
        ({"is_short_of_space": True}, "full-pool", "nearly full"),
        ({"error": "no btrfs"}, "failing-pool", "no btrfs"),
        ({"with_subvolumes": ("data",)}, "no-standby", "has made a subvolume"),
    ],
)
def test_the_troubles_of_a_pool_are_reported_and_cause_no_failover(swarm, monkeypatch, report, cause, text):
    swarm.promote("h3", "h4")
    copied, tend = Copied(swarm, spec_of(), flags="--standby-failover 12s"), Pool._tend_pool

    async def tend_with_trouble(pool, *arguments):
        found = await tend(pool, *arguments)
        return replace(found, pool=replace(found.pool, **report)) if pool._host is copied.home else found

    monkeypatch.setattr(Pool, "_tend_pool", tend_with_trouble)
    swarm.pass_seconds(60)
    assert text in copied.findings()[cause]
    assert swarm.journal == ["+db.1"]


def test_data_that_cannot_leave_the_pool_is_named(swarm, monkeypatch):
    copied = Copied(swarm, spec_of())
    monkeypatch.setattr(Pool, "_move_within_node", lambda *_: _refuse("no room"))
    swarm.shoal("swarm update --standby=false")
    assert "no room" in swarm.until(lambda: copied.findings().get("still-pooled"))


async def _refuse(why):
    raise Conflict(why)


def test_a_node_without_a_manager_as_its_standby_is_named(swarm):
    swarm.shoal("node update --availability drain h1")
    copied = Copied(swarm, spec_of(), flags="--standby-failover 60s")
    assert "no manager" in copied.findings()["manual-failover"]
    swarm.promote("h3", "h4")
    swarm.until(lambda: not copied.findings() and copied.protection("data").is_automatic, 30)


@pytest.mark.parametrize(
    ("arguments", "is_named"), [((), True), (("--appendonly", "yes"), False), (("/etc/redis.conf",), False)]
)
def test_a_redis_is_named_unless_it_appends_its_writes(swarm, arguments, is_named):
    copied = Copied(swarm, container(image="redis:7", args=arguments)(spec_of()))
    assert ("unwritten-data" in copied.findings()) == is_named


def test_the_remedy_of_lost_writes_ends_the_failure(swarm):
    copied = Copied(swarm, spec_of())
    copied.lose_home()
    copied.fail_over()
    swarm.switch_on(copied.home)
    swarm.pass_seconds(10)
    (finding,) = (each for each in swarm.findings() if each.cause == "lost-writes")
    swarm.shoal("status", fails=True)
    swarm.shoal(finding.steps[-1].command.removeprefix("shoal "))
    swarm.shoal("status")
