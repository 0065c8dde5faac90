"""The data of members outlives their service, and comes back from a backup when all of it is lost."""

from __future__ import annotations

import pytest

from shoal.errors import Conflict
from shoal.manager.loops.members import plan_members
from shoal.model.actions import Create
from shoal.model.backups import DUMP
from shoal.model.members import MEMBERS
from shoal.model.objects import Service
from tests.unit.backups.test_restores import restore, snapshot
from tests.unit.members.swarm import DB, MemberSwarm
from tests.unit.volumes.test_missing import lose_disk
from tests.unit.volumes.test_records import back_up, remove_service

DUMPS = {"backup.repository": "backups", "backup.command": "dump", "backup.load": "load"}


def test_a_member_that_is_not_ready_is_not_backed_up():
    swarm = MemberSwarm(**DUMPS)
    assert back_up(swarm).node_id == "n1"
    swarm.report(1, unready_because="lagging")
    assert "db.1 is not ready" in back_up(swarm).waits_for


def test_when_all_data_is_lost_one_member_is_restored_and_the_others_copy_it():
    swarm, dumps = MemberSwarm(**DUMPS), [snapshot("d1", "db-1", kind=DUMP)]
    with pytest.raises(Conflict, match="set one member apart"):
        restore(swarm, volume="db-1", snapshots=dumps)
    swarm.scale(DB, 0)
    swarm.settle()
    for slot in (1, 2, 3):
        lose_disk(swarm, f"db-{slot}", node_id=f"n{slot}")
    swarm.scale(DB, 3)
    swarm.settle()
    assert not swarm.ready()
    swarm.complete(restore(swarm, volume="db-1", snapshots=dumps))
    assert swarm.ready() == {1: "n1", 2: "n2", 3: "n3"}
    assert not MEMBERS.get(swarm.view, DB).unseeded


@pytest.mark.parametrize(("has_last_copy", "running"), [(True, 1), (False, 3)])
def test_empty_members_of_a_new_service_do_not_outnumber_the_last_copy(has_last_copy, running):
    swarm = MemberSwarm(node_count=5)
    spec = swarm.service(DB).spec
    remove_service(swarm)
    swarm.remove_node("n2")
    swarm.list_volumes("n3", remove=["db-3"])
    swarm.list_volumes("n1", remove=[] if has_last_copy else ["db-1"])
    swarm.settle()
    swarm.apply(Create(object=Service(id="again", spec=spec, spec_version=1)))
    for _ in swarm.rounds():
        swarm.apply(*plan_members(swarm.view, "again", swarm.now_ns).actions)
    assert len(swarm.running("again")) == running
    assert list(MEMBERS.all(swarm.view)) == ["again"]
