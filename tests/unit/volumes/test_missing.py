"""No task starts on an empty volume in the place of data: readers follow it, and all wait while it is missing."""

from __future__ import annotations

import pytest

from shoal.core.cluster.recovery import RECOVERY_KEY
from shoal.core.data.backups.readiness import readiness
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.volumes.findings import data_findings
from shoal.core.data.volumes.moves.outcome import restart_error
from shoal.errors import Conflict
from shoal.model.actions import Remove
from shoal.model.backups import BACKUPS, RECOVERIES, SAVED_DATA, BackupState, Recovery, SavedCopy, SavedData
from shoal.model.base import replace
from shoal.model.containers.spec import BindOptions
from shoal.model.states import Availability, NodeState, TaskState
from tests.unit.backups.test_restores import SNAPSHOTS, restore, snapshot
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of
from tests.unit.volumes.test_writers import on

READ = mount("data", read_only=True)


def lose_disk(swarm: DataSwarm, *volumes: str, node_id: str = "n1") -> None:
    swarm.list_volumes(node_id, remove=volumes)
    for task in swarm.view.tasks_of_node(node_id):
        if task.status.state == TaskState.RUNNING:
            swarm.finish(task)
    swarm.settle()


def note_backup(swarm: DataSwarm, *volumes: str, **more) -> None:
    saved = tuple(snapshot("d1", volume, at_ns=swarm.now_ns) for volume in volumes)
    state = BackupState(since_ns=0, last_due_ns=0, succeeded_at_ns=swarm.now_ns, snapshots=saved, **more)
    swarm.apply(BACKUPS.put(swarm.view, "db/1", state))
    for each in saved:
        copy = SavedCopy(snapshot=each, service_name="db", slot=1, proven_at_ns=state.proven_at_ns)
        swarm.apply(SAVED_DATA.put(swarm.view, each.volume, SavedData(copies=(copy,))))


def texts(swarm: DataSwarm) -> str:
    return " ".join(each.text for each in data_findings(swarm.view))


@pytest.mark.parametrize("node_id", ["", "n2"])
@pytest.mark.parametrize("lost", [("data",), ("data", "wal")])
def test_all_users_wait_until_one_restore_brings_everything_back(lost, node_id) -> None:
    swarm = DataSwarm(spec_of("db", "data", "wal"), spec_of("reader", READ))
    lose_disk(swarm, *lost)
    swarm.create(spec_of("late"))
    swarm.settle()
    for name in ("db", "reader", "late"):
        assert f"service {name} waits for its volume data, which is missing on node n1" in texts(swarm)
    move = restore(swarm, node_id)
    assert move.volumes == (("data", "wal") if node_id else lost)
    swarm.stop(move)
    swarm.complete(move)
    assert swarm.places() == swarm.places("reader") == swarm.places("late") == [node_id or "n1"]
    assert not swarm.running("s-db")[0].data_notice


def test_a_global_service_does_not_create_the_missing_volume() -> None:
    swarm = DataSwarm(spec_of(), spec_of("agent", READ, replicas=None))
    lose_disk(swarm, "data")
    assert sorted(swarm.places("agent")) == ["n2", "n3"]
    assert "to use the copy on n2, n3" in swarm.reasons()[0]


def test_a_volume_without_a_snapshot_keeps_the_task_waiting_until_it_is_created() -> None:
    swarm = DataSwarm(spec_of("db", "data", "wal", labels={"backup.repository": "backups"}))
    lose_disk(swarm, "data", "wal")
    swarm.complete(move := restore(swarm, snapshots=SNAPSHOTS[:1]))
    assert "docker volume create wal, on n1" in restart_error(swarm.view, swarm.current(move))
    (subject,) = subjects(swarm.view)
    with pytest.raises(Conflict, match="its task waits for its volume wal"):
        readiness(swarm.view, subject, subject.service, BackupState(since_ns=0, last_due_ns=0))
    swarm.list_volumes("n1", add=["wal"])
    swarm.settle()
    assert swarm.places() == ["n1"]


def test_a_volume_that_somebody_creates_anew_is_reported() -> None:
    swarm = DataSwarm(spec_of())
    lose_disk(swarm, "data")
    swarm.list_volumes("n1", add=["data"])
    swarm.settle()
    assert "was missing and has not been restored" in texts(swarm)


def test_a_state_from_before_a_move_finds_the_node_that_has_all_volumes() -> None:
    swarm = DataSwarm(spec_of("db", "data", "wal"))
    lose_disk(swarm, "data")
    swarm.list_volumes("n3", add=["data"])
    swarm.settle()
    assert not swarm.places()
    swarm.list_volumes("n1", remove=["wal"])
    swarm.list_volumes("n3", add=["wal"])
    swarm.settle()
    assert swarm.places() == ["n3"]
    assert "goes on with the volume data that node n3 has" in texts(swarm)


def test_an_outdated_copy_does_not_stand_in() -> None:
    swarm = DataSwarm(spec_of())
    swarm.stop(move := restore(swarm, "n2"))
    swarm.complete(move)
    assert not texts(swarm), "a restore leaves it on purpose"
    swarm.carry_out(swarm.begin("n3"))
    assert not texts(swarm)
    lose_disk(swarm, "data", node_id="n3")
    assert "to use the copy on n1, which may be outdated" in swarm.reasons()[0]


@pytest.mark.parametrize("is_asleep", [False, True])
def test_a_service_with_backups_waits_after_its_node_was_removed(is_asleep) -> None:
    swarm = DataSwarm(spec_of())
    note_backup(swarm, "data")
    swarm.scale("s-db", int(not is_asleep))
    swarm.settle()
    swarm.remove_node("n1")
    swarm.settle()
    assert "missing on all nodes" in texts(swarm)
    swarm.scale("s-db", 1)
    swarm.settle()
    assert not swarm.places()
    swarm.complete(restore(swarm, "n3"))
    assert swarm.places() == ["n3"]
    assert not texts(swarm)


def test_another_volume_of_the_same_name_is_left_alone() -> None:
    swarm = DataSwarm(spec_of(placement=on("n1")), spec_of("other", placement=on("n2")))
    lose_disk(swarm, "data")
    lose_disk(swarm, node_id="n2")
    assert (swarm.places(), swarm.places("other")) == ([], ["n2"])
    with pytest.raises(Conflict, match="service other uses another one of that name on node n2"):
        restore(swarm, "n2")


def test_a_slot_that_has_started_empty_gets_all_of_its_volumes_back() -> None:
    swarm = DataSwarm(spec_of("db", "data", "wal", labels={"stateful": "false"}), node_count=1)
    lose_disk(swarm, "data", "wal")
    note_backup(swarm, lost_at_ns=swarm.now_ns + 1, has_started_empty=swarm.running("s-db")[0].starts_empty)
    assert restore(swarm).volumes == ("data", "wal")


def test_a_restore_before_the_deployment_brings_the_whole_backup() -> None:
    assert restore(DataSwarm(), "n1").snapshots == {"data": "d1", "wal": "w1"}
    assert restore(DataSwarm(), "n1", "copy").snapshots == {"copy": "d1"}


def test_the_node_is_told_what_it_must_not_create_unless_the_service_is_new() -> None:
    folder = replace(mount("/srv/uploads"), bind_options=BindOptions(create_mountpoint=True))
    swarm = DataSwarm(spec := spec_of("db", "data", folder))
    assert swarm.running("s-db")[0].expected_data == ()
    lose_disk(swarm)
    assert swarm.running("s-db")[0].expected_data == ("/srv/uploads", "data")
    swarm.apply(Remove(kind="service", id="s-db"))
    swarm.settle()
    swarm.list_volumes("n1", remove=["data"])
    swarm.create(spec)
    swarm.settle()
    assert swarm.running("s-db")[0].expected_data == ()


def test_readers_follow_the_volume_and_wait_for_its_node() -> None:
    swarm = DataSwarm(spec_of(), spec_of("reader", READ, replicas=2))
    assert swarm.places("reader") == ["n1", "n1"]
    swarm.carry_out(swarm.begin("n3"))
    swarm.patch_service("s-reader", rebalancing=True)
    swarm.set_image("s-reader", "busybox:2")
    swarm.settle()
    assert swarm.places("reader") == ["n3", "n3"]
    swarm.set_state("n3", NodeState.DOWN)
    swarm.pass_seconds(600)
    assert "waits for node n3" in swarm.reasons("reader")[0]


def test_a_reader_that_comes_first_chooses_a_node_for_both() -> None:
    swarm = DataSwarm(spec_of(replicas=0, placement=on("n3")), spec_of("reader", READ))
    assert swarm.places("reader") == ["n3"]
    swarm = DataSwarm()
    for spec in (spec_of("reader", READ), spec_of("away", placement=on("nowhere")), spec_of()):
        swarm.create(spec)
        while swarm.decide():
            pass
    swarm.settle()
    assert swarm.places() == swarm.places("reader")


def test_a_reader_that_cannot_follow_is_reported() -> None:
    swarm = DataSwarm(spec_of(), spec_of("reader", READ, placement=on("n2")))
    assert "reads a volume data on node n2, but that data is written on node n1" in texts(swarm)
    lose_disk(swarm, "data")
    assert not swarm.places(), "the reader's empty volume is not the data"


def test_a_reader_stays_on_a_drained_node_until_the_volume_has_moved() -> None:
    swarm = DataSwarm(spec_of(), spec_of("reader", READ))
    before = swarm.running("s-reader")
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.settle()
    assert swarm.running("s-reader") == before
    swarm.carry_out(swarm.begin("n2"))
    assert swarm.places() == swarm.places("reader") == ["n2"]


def test_a_restored_state_does_not_choose_between_its_copy_and_one_that_it_does_not_know() -> None:
    swarm = DataSwarm(spec_of(), spec_of("cache", "cache", labels={"stateful": "false"}, placement=on("n1")))
    swarm.apply(RECOVERIES.put(swarm.view, RECOVERY_KEY, Recovery(swarm_id="new")))
    swarm.set_state("n3", NodeState.UNKNOWN)
    lose_disk(swarm)
    assert swarm.reasons() == ["waits for node n3 to say whether it has a newer volume data"]
    assert swarm.places("cache") == ["n1"]
    swarm.list_volumes("n3", add=["data"])
    swarm.set_state("n3", NodeState.READY)
    swarm.settle()
    assert "waits for a choice between the volumes data on n1 and n3" in texts(swarm)
    lose_disk(swarm, "data")
    assert swarm.places() == ["n3"]


def test_the_remedy_for_a_lost_node_names_the_backup_first() -> None:
    swarm = DataSwarm(spec_of())
    note_backup(swarm, "data")
    swarm.set_state("n1", NodeState.DOWN)
    swarm.settle()
    (finding,) = data_findings(swarm.view)
    assert finding.remedy.endswith("old: shoal volume restore --node n2 data")


def test_an_empty_start_is_known_whatever_its_notice_says() -> None:
    swarm = DataSwarm(spec_of("db", "data", "wal", labels={"stateful": "false"}), node_count=1)
    lose_disk(swarm, "data", "wal")
    starts_empty = swarm.running("s-db")[0].starts_empty
    note_backup(swarm, lost_at_ns=swarm.now_ns + 1, loss="reworded", has_started_empty=starts_empty)
    assert restore(swarm).volumes == ("data", "wal")
