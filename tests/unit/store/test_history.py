"""The swarm's history tells what the real loops have done, within its limits."""

import msgspec
import pytest

from shoal.core.data.backups.schedule import failed
from shoal.core.status.nodes import FULL_DISKS
from shoal.model.actions import Action, Create, LogEntry, PatchTask, Remove
from shoal.model.backups import BACKUPS, BackupState
from shoal.model.base import Struct, replace
from shoal.model.events import Event
from shoal.model.monitoring import DiskReport
from shoal.model.objects import Record, Service, Task, TaskStatus
from shoal.model.specs import UpdateConfig
from shoal.model.states import Availability, NodeState, TaskState
from shoal.model.volumes.moves import MOVES, Move, Phase
from shoal.store import history
from shoal.store.apply import apply_entry
from shoal.store.history import History
from tests.doubles.consensus import make_store
from tests.doubles.releasing import ReleasingSwarm, container, labelled, scaled
from tests.doubles.swarm import BAD_IMAGE, service_spec


class RememberingSwarm(ReleasingSwarm):
    def __init__(self) -> None:
        self.history = History()
        super().__init__(2)

    def apply(self, *actions: Action) -> None:
        self.index += 1
        applied = apply_entry(self.tables, LogEntry(actions=actions, at_ns=self.now_ns), self.index)
        assert applied.error is None
        self.history.note(applied.changes, self.now_ns, self.index, "", self.view)

    def actions(self) -> list[str]:
        return [entry.action for entry in self.history.all()]

    def last(self, action: str) -> dict[str, str]:
        return [entry.attributes for entry in self.history.all() if entry.action == action][-1]


@pytest.fixture
def swarm() -> RememberingSwarm:
    return RememberingSwarm()


def test_the_life_of_a_service(swarm: RememberingSwarm) -> None:
    web = swarm.launch(replace(service_spec(), update_config=UpdateConfig(parallelism=1, failure_action="rollback")))
    for change in (container(image="web:2"), scaled(3), labelled(team="a"), container(image=BAD_IMAGE)):
        swarm.send(web, change)
        swarm.pass_seconds(60)
    swarm.apply(Remove(kind="service", id=web))
    assert swarm.actions() == [
        "created", "released", "completed", "scaled", "changed", "released", "task-failed", "rolled-back", "removed",
    ]  # fmt: skip
    assert swarm.last("scaled") == {"name": "web", "from": "1", "to": "3"}
    assert swarm.last("task-failed")["revision"] == swarm.last("released")["revision"]
    assert swarm.last("rolled-back")["image"] == "web:2"
    assert swarm.last("rolled-back")["text"]


def test_an_update_that_stops_is_told(swarm: RememberingSwarm) -> None:
    web = swarm.launch(service_spec())
    swarm.send(web, container(image=BAD_IMAGE))
    swarm.pass_seconds(1)
    assert "paused" in swarm.actions()


def test_crashes_are_counted_and_push_nothing_else_out(swarm: RememberingSwarm) -> None:
    web = swarm.launch(service_spec())
    for seconds in (60, 60, *[3600] * (history.MAX_ALIKE + 5)):
        swarm.finish(swarm.running(web)[0], 3)
        swarm.pass_seconds(seconds)
        if swarm.last("task-failed").get("count") == "3":
            assert swarm.actions() == ["created", "task-failed"]
            counted = swarm.last("task-failed")
    assert counted["text"] == "task: non-zero exit (3)"
    assert swarm.actions() == ["created", *["task-failed"] * history.MAX_ALIKE]


def test_a_start_without_data_is_told_once(swarm: RememberingSwarm) -> None:
    web = swarm.launch(service_spec(replicas=0))
    swarm.apply(Create(object=Task(id="t", service_id=web, spec_version=1, node_id="n1", data_notice="it is on n2")))
    for state in (TaskState.PREPARING, TaskState.STARTING, TaskState.RUNNING):
        swarm.apply(PatchTask(id="t", status=TaskStatus(state=state)))
    assert swarm.actions() == ["created", "without-data"]
    assert swarm.last("without-data")["text"] == "it is on n2"


def test_nodes_and_their_disks(swarm: RememberingSwarm) -> None:
    # a new leader doesn't know the nodes at first
    for state in (NodeState.UNKNOWN, NodeState.READY, NodeState.DOWN, NodeState.READY):
        swarm.set_state("n1", state)
    swarm.set_availability("n1", Availability.DRAIN)
    for text in ("x" * 5000, "still full"):
        swarm.apply(FULL_DISKS.put(swarm.view, "n1", DiskReport(text=text)))
    swarm.apply(FULL_DISKS.remove(swarm.view, "n1"))
    swarm.remove_node("n1")
    assert swarm.actions() == ["down", "back", "availability", "disk-full", "disk-freed", "removed"]
    assert len(swarm.last("disk-full")["text"]) == history.MAX_TEXT_CHARACTERS


def test_moves_and_backups(swarm: RememberingSwarm) -> None:
    move = Move(id="m", volumes=("data",), source_id="n1", target_id="n2", started_at_ns=1, slots=(("db", 1),))
    done = replace(move, phase=Phase.DONE)
    lost = replace(move, id="r", phase=Phase.FAILED, error="no space", snapshots={"data": "abc"})
    for each in (move, done, replace(done, is_tidy=True), lost):
        swarm.apply(MOVES.put(swarm.view, each.id, each))
    state = BackupState(since_ns=1, last_due_ns=1)
    for each in (state, replace(state, is_wanted=True), failed(state, "wrong password", 2), replace(state, results=2)):
        swarm.apply(BACKUPS.put(swarm.view, "db/1", each))
    assert swarm.actions() == ["moved", "restore-failed", "backup-failed", "backed-up"]
    assert swarm.last("moved")["services"] == swarm.last("backup-failed")["services"] == "db"
    assert swarm.last("backup-failed")["text"] == "wrong password"


def test_a_record_of_a_later_release_stops_no_manager(swarm: RememberingSwarm) -> None:
    swarm.apply(Create(object=Record(id=f"{MOVES.topic}/m", topic=MOVES.topic, data=msgspec.msgpack.encode([1]))))
    assert swarm.actions() == []


def test_the_oldest_entries_go_first() -> None:
    entries = [
        Event(kind="node", action="down", id=f"n{index}", attributes={}, at_ns=index, index=index)
        for index in range(history.MAX_ENTRIES + 7)
    ]
    assert History(entries).all() == tuple(entries[7:])


class EarlierHead(Struct):
    format: int
    events: tuple[Event, ...]


def test_snapshots_carry_it_and_suit_earlier_releases() -> None:
    store, other = make_store(), make_store()
    created = Create(object=Service(id="s", spec=service_spec(), spec_version=1))
    store.apply(1, msgspec.msgpack.encode(LogEntry(actions=(created,), at_ns=5)))
    head, *rest = store.snapshot()
    other.restore([head, *rest])
    assert [entry.action for entry in other.history.all()] == ["created"]
    other.restore([msgspec.msgpack.encode(msgspec.msgpack.decode(head, type=EarlierHead)), *rest])
    assert other.history.all() == ()


def test_the_oldest_entry_goes_first_however_many_have_gone_before(monkeypatch):
    monkeypatch.setattr(history, "MAX_ENTRIES", 10)
    monkeypatch.setattr(history, "MAX_ALIKE", 3)
    entries = [
        Event(
            kind="service",
            action="scaled",
            id="busy" if index % 4 else f"s{index}",
            attributes={},
            at_ns=index,
            index=index,
        )
        for index in range(1, 200)
    ]
    kept = [each.index for each in History(entries).all()]
    assert kept == [172, 176, 180, 184, 188, 192, 196, 197, 198, 199]
