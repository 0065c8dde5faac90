"""Which data is copied, where it goes, and what a failover may do."""

from __future__ import annotations

import pytest

from shoal.core.data.standby.copies import needless_snapshots, sources_to_copy
from shoal.core.data.standby.leases import awaits_failover, is_failing_over, is_recent
from shoal.core.data.standby.pooling import due_moves, is_pooled, moves_within_node
from shoal.core.data.volumes.moves.requests import plan_new_move
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Remove
from shoal.model.specs import Placement
from shoal.model.states import NodeCause, NodeState
from shoal.model.volumes.standby import POOL_LEASES, PoolLease, PoolSnapshot
from tests.sim.standby.swarm import StandbySwarm, in_stack, wanted_standbys
from tests.unit.volumes.swarm import spec_of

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


def test_each_group_of_services_restarts_once():
    specs = (spec_of("db", "data"), spec_of("web", "uploads", "static"), spec_of("worker", "uploads"))
    swarm = StandbySwarm(*(in_stack("shop", spec) for spec in specs), node_count=1)
    assert moves_within_node(swarm.view, swarm.home, is_leaving=False) == []
    leaving = moves_within_node(swarm.view, swarm.home, is_leaving=True)
    swarm.set_pool(swarm.home, stacks={})
    entering = moves_within_node(swarm.view, swarm.home, is_leaving=False)
    assert entering == [move._replace(is_leaving=False) for move in leaving]
    assert [(sorted(move.stacks), move.services) for move in leaving] == [
        (["data"], ("db",)),
        (["static", "uploads"], ("web", "worker")),
    ]


def test_the_standby_node_can_run_the_services():
    swarm = StandbySwarm(spec_of(placement=Placement(constraints=("node.hostname!=n2",))))
    assert {swarm.home, swarm.target()} == {"n1", "n3"}


def test_a_standby_node_is_replaced_once_it_stays_down_or_refuses():
    swarm = StandbySwarm(spec_of())
    swarm.copy()
    first = swarm.target()
    swarm.change_standby(refused_by=first)
    assert swarm.target() not in (first, swarm.home, "")
    swarm.change_standby(refused_by="")
    swarm.set_state(first, NodeState.DOWN)
    assert swarm.target() == first
    swarm.now_ns += 120 * SECOND_NS
    assert swarm.target() not in (first, swarm.home, "")


def test_a_removed_volume_stays_required_so_that_its_copy_is_kept():
    swarm = StandbySwarm(spec_of("db", "data", "logs"))
    swarm.copy()
    swarm.list_volumes(swarm.home, remove=("logs",))
    swarm.set_pool(swarm.home, stacks={"data": ""})
    assert sources_to_copy(swarm.view, swarm.standby) == ("data", "logs")


def test_a_volume_that_no_service_mounts_any_longer_may_go():
    swarm = StandbySwarm(spec_of("db", "data", "logs"))
    swarm.copy()
    swarm.update(swarm.view.service_named("db").id, lambda _spec: spec_of("db", "data"))
    swarm.settle()
    swarm.list_volumes(swarm.home, remove=("logs",))
    swarm.set_pool(swarm.home, stacks={"data": ""})
    assert sources_to_copy(swarm.view, swarm.standby) == ("data",)
    # a host that dies before its next round is failed over once
    swarm.set_state(swarm.home, NodeState.DOWN)
    swarm.settle()
    ((_, move),) = swarm.failovers()
    swarm.apply(*plan_new_move(swarm.view, move))
    swarm.carry_out(move)
    assert swarm.failovers() == []


def test_a_copy_lasts_until_its_failover_is_done():
    swarm = StandbySwarm(spec_of("db", "data", "logs"))
    swarm.copy()
    standby = swarm.standby
    swarm.set_state(swarm.home, NodeState.DOWN)
    swarm.settle()
    assert standby.key in wanted_standbys(swarm.view, swarm.now_ns)
    ((_, move),) = swarm.failovers()
    swarm.apply(*plan_new_move(swarm.view, move))
    assert is_failing_over(swarm.view, swarm.home)
    assert "being restored" in swarm.failovers()[0].plan.obstacle
    swarm.carry_out(move)
    assert swarm.places() == [standby.standby_id]
    assert standby.key not in wanted_standbys(swarm.view, swarm.now_ns)


def test_a_folder_leaves_the_pool_of_a_host_that_was_failed_over():
    swarm = StandbySwarm(spec_of("db", "data", "/srv/media", labels={"home": "n1", "own-folders": "all"}))
    swarm.copy()
    assert due_moves(swarm.view, swarm.home) == []
    swarm.set_state(swarm.home, NodeState.DOWN)
    swarm.settle()
    ((_, move),) = swarm.failovers()
    swarm.apply(*plan_new_move(swarm.view, move))
    swarm.carry_out(move)
    swarm.set_state(swarm.home, NodeState.READY)
    swarm.settle()
    assert due_moves(swarm.view, swarm.home) == [({"/srv/media": ""}, (), True)]
    swarm.set_pool(swarm.home, stacks={"data": ""})
    assert due_moves(swarm.view, swarm.home) == []


def test_the_copy_of_a_removed_node_stays_for_a_week():
    swarm = StandbySwarm(spec_of())
    swarm.copy()
    swarm.apply(Remove(kind="node", id=swarm.home))
    swarm.settle()
    (orphan,) = wanted_standbys(swarm.view, swarm.now_ns).values()
    swarm.change_standby(orphaned_at_ns=orphan.orphaned_at_ns)
    assert wanted_standbys(swarm.view, swarm.now_ns + 167 * HOUR_NS)
    assert not wanted_standbys(swarm.view, swarm.now_ns + 169 * HOUR_NS)


def test_stacks_that_share_a_volume_fail_over_together():
    swarm = StandbySwarm(in_stack("a", spec_of("db", "data", "shared")), in_stack("b", spec_of("web", "own", "shared")))
    assert swarm.places("web") == [swarm.home]
    swarm.copy()
    swarm.set_state(swarm.home, NodeState.DOWN)
    ((_, move),) = swarm.failovers()
    assert move.volumes == ("data", "own", "shared")


def test_only_a_lost_node_with_a_lease_is_failed_over_by_itself():
    swarm = StandbySwarm(spec_of())
    swarm.set_labels(standby_failover="60s")
    swarm.copy()

    def is_due() -> bool:
        return awaits_failover(swarm.view, swarm.node(swarm.home), swarm.now_ns)

    swarm.set_state(swarm.home, NodeState.DOWN)
    assert not is_due()
    swarm.apply(POOL_LEASES.put(swarm.view, swarm.home, PoolLease(duration_ns=60 * SECOND_NS)))
    assert is_due()
    assert is_recent(swarm.node(swarm.home), swarm.now_ns - 15 * SECOND_NS)
    assert not is_recent(swarm.node(swarm.home), swarm.now_ns - HOUR_NS)
    swarm.set_state(swarm.home, NodeState.DOWN, NodeCause.STOPPED)
    assert not is_due()


def test_each_snapshot_before_an_update_is_kept_for_a_day():
    snapshots = [PoolSnapshot(id=str(n), stack="shop", at_ns=n * HOUR_NS, deployment=n) for n in range(1, 6)]
    copies = [PoolSnapshot(id=origin, stack="shop", at_ns=0, origin_id=origin) for origin in ("kept", "gone")]

    def needless(hours: int) -> list[str]:
        return [each.id for each in needless_snapshots([*copies, *snapshots], "own", ["kept/shop"], hours * HOUR_NS)]

    assert needless(6) == ["gone"]
    assert needless(28) == ["gone", "1", "2", "3", "4"]
