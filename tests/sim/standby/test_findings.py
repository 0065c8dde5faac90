"""`status` says whatever would make a failover lose more than it promises."""

from __future__ import annotations

from shoal.core.data.standby.findings import protection_of
from shoal.lib.units import SECOND_NS
from shoal.model.specs import Placement
from shoal.model.states import NodeCause, NodeState
from shoal.model.volumes.standby import POOL_LEASES, PoolLease
from tests.doubles.releasing import container
from tests.sim.standby.swarm import StandbySwarm
from tests.unit.volumes.swarm import spec_of


def test_data_is_named_until_it_has_a_copy():
    swarm = StandbySwarm(spec_of())
    assert "still being copied" in swarm.findings()["no-standby"]
    swarm.copy()
    assert swarm.findings() == {}
    assert "no other node" in StandbySwarm(spec_of(), node_count=1).findings()["no-standby"]


def test_a_folder_that_shoal_has_not_created_is_named_and_refuses_the_failover():
    swarm = StandbySwarm(spec_of("db", "data", "/srv/media"))
    swarm.copy()
    assert "/srv/media" in swarm.findings()["no-standby"]
    assert "/srv/media" in swarm.findings()["refused-failover"]


def test_a_constraint_that_would_refuse_the_failover_is_named():
    swarm = StandbySwarm(spec_of(placement=Placement(constraints=("node.hostname==n1",))))
    swarm.copy()
    assert "can't run service db" in swarm.findings()["refused-failover"]


def test_a_late_copy_counts_at_once_and_is_reported_after_a_minute():
    swarm = StandbySwarm(spec_of())
    swarm.copy()
    swarm.change_standby(behind_since_ns=swarm.now_ns - 40 * SECOND_NS, error="it broke")
    assert protection_of(swarm.view, "data", swarm.home, swarm.now_ns).lost_ns == 40 * SECOND_NS
    assert swarm.findings() == {}
    swarm.now_ns += 30 * SECOND_NS
    assert "it broke" in swarm.findings()["lagging-standby"]


def test_a_host_that_has_shut_down_is_not_said_to_fail_over_by_itself():
    swarm = StandbySwarm(spec_of())
    swarm.copy()
    swarm.apply(POOL_LEASES.put(swarm.view, swarm.home, PoolLease(duration_ns=60 * SECOND_NS)))
    assert protection_of(swarm.view, "data", swarm.home, swarm.now_ns).is_automatic
    swarm.set_state(swarm.home, NodeState.DOWN, NodeCause.STOPPED)
    assert not protection_of(swarm.view, "data", swarm.home, swarm.now_ns).is_automatic


def test_the_troubles_of_a_pool_are_reported():
    swarm = StandbySwarm(spec_of())
    swarm.set_pool(swarm.home, is_short_of_space=True)
    assert "full-pool" in swarm.findings()
    swarm.set_pool(swarm.home, error="no btrfs", move_errors={"data": "no room"})
    assert "no btrfs" in swarm.findings()["failing-pool"]
    swarm.set_labels(standby="false")
    assert "no room" in swarm.findings()["still-pooled"]


def test_a_node_without_a_manager_as_its_standby_is_named():
    swarm = StandbySwarm(spec_of())
    for node in list(swarm.view.nodes()):
        swarm.change_node(node.id, manager_status=None)
    swarm.set_labels(standby_failover="60s")
    swarm.copy()
    assert "no manager" in swarm.findings()["manual-failover"]
    swarm.promote(swarm.standby.standby_id)
    assert swarm.findings() == {}


def test_a_redis_is_named_unless_it_appends_its_writes():
    for arguments, is_named in (((), True), (("--appendonly", "yes"), False), (("/etc/redis.conf",), False)):
        swarm = StandbySwarm(container(image="redis:7", args=arguments)(spec_of()))
        swarm.copy()
        assert ("unwritten-data" in swarm.findings()) == is_named
