"""Nothing gives up a standby copy in passing while it is all that is left of some data."""

from __future__ import annotations

import pytest

from shoal.core.data.standby.last_copies import (
    awaited_copies,
    check_restore_of_newest_backup,
    check_turning_off,
    is_over,
    plan_keeping,
    plan_last_copy,
)
from shoal.errors import Conflict
from shoal.model.actions import Remove
from shoal.model.base import replace
from shoal.model.states import NodeState
from shoal.model.volumes.moves import MOVES, Move, Phase
from shoal.model.volumes.standby import LAST_COPIES, POOL, STANDBYS
from tests.sim.standby.swarm import StandbySwarm
from tests.unit.volumes.swarm import spec_of


@pytest.fixture
def swarm() -> StandbySwarm:
    swarm = StandbySwarm(spec_of("db", "data", "logs"))
    swarm.copy()
    return swarm


def restore(swarm: StandbySwarm, volume: str) -> None:
    check_restore_of_newest_backup(swarm.view, volume, swarm.view.node(swarm.home))


def test_intact_data_refuses_nothing(swarm):
    restore(swarm, "data")
    check_turning_off(swarm.view)


def test_the_copy_of_a_dead_host_is_offered_instead(swarm):
    swarm.set_state(swarm.home, NodeState.DOWN)
    swarm.settle()
    with pytest.raises(Conflict, match="shoal node failover"):
        restore(swarm, "data")
    with pytest.raises(Conflict, match="shoal node failover"):
        check_turning_off(swarm.view)


def test_the_copy_of_a_volume_that_has_vanished_is_offered_instead(swarm):
    swarm.list_volumes(swarm.home, remove=("logs",))
    restore(swarm, "data")
    with pytest.raises(Conflict, match="shoal volume backups logs"):
        restore(swarm, "logs")
    with pytest.raises(Conflict, match="shoal volume backups logs"):
        check_turning_off(swarm.view)


def test_the_copy_of_a_removed_node_is_offered_but_may_go(swarm):
    swarm.apply(Remove(kind="node", id=swarm.home))
    swarm.settle()
    with pytest.raises(Conflict, match="--snapshot"):
        restore(swarm, "data")
    check_turning_off(swarm.view)


def due(swarm: StandbySwarm) -> tuple[str, ...]:
    return tuple(source for record in LAST_COPIES.all(swarm.view).values() for source in record.due)


def test_intact_data_needs_no_copy_kept(swarm):
    assert plan_keeping(swarm.view, ("data",)) == []
    assert plan_last_copy(swarm.view, swarm.standby, is_wanted=False) == []


def test_what_takes_the_place_of_a_vanished_volume_keeps_only_its_copy(swarm):
    swarm.list_volumes(swarm.home, remove=("logs",))
    swarm.apply(*plan_keeping(swarm.view, ("data", "logs", "other")))
    assert due(swarm) == ("logs",)
    assert awaited_copies(swarm.view, swarm.standby.standby_id) == [swarm.standby.key]
    assert plan_keeping(swarm.view, ("logs",)) == [], "a second attempt keeps no second copy"


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize(("phase", "kept"), [(Phase.DONE, ("logs",)), (Phase.FAILED, ("data", "logs"))])
def test_the_copy_of_a_lost_host_goes_only_as_far_as_it_was_failed_over(swarm, phase, kept, is_removed):
    standby = swarm.standby
    swarm.set_state(swarm.home, NodeState.DOWN)
    if is_removed:
        swarm.apply(Remove(kind="node", id=swarm.home))
    move = Move(id="m", volumes=("data",), source_id=swarm.home, target_id=standby.standby_id, started_at_ns=0)
    swarm.apply(MOVES.put(swarm.view, "m", replace(move, repository=POOL, phase=phase)))
    swarm.apply(*plan_last_copy(swarm.view, standby, is_wanted=True))
    assert due(swarm) == ()
    # the record of the move doesn't last
    swarm.apply(MOVES.remove(swarm.view, "m"))
    assert not any(is_over(swarm.view, record) for record in LAST_COPIES.all(swarm.view).values())
    swarm.apply(*plan_last_copy(swarm.view, standby, is_wanted=False), STANDBYS.remove(swarm.view, standby.key))
    assert due(swarm) == kept
    (record,) = LAST_COPIES.all(swarm.view).values()
    assert not is_over(swarm.view, record)
    assert is_over(swarm.view, replace(record, due=()))
