"""Nothing gives up a standby copy in passing while it is all that is left of some data."""

from __future__ import annotations

import pytest

from shoal.core.standby.last_copies import check_restore_of_newest_backup, check_turning_off
from shoal.errors import Conflict
from shoal.model.actions import Remove
from shoal.model.states import NodeState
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
