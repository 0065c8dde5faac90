"""The record of a volume says which copy is current, and nothing runs on another one in silence."""

from __future__ import annotations

import pytest

from shoal.core.data.backups.readiness import readiness
from shoal.core.data.backups.subjects import subjects
from shoal.core.data.backups.volume_listing import list_volumes
from shoal.core.data.copies.care import Care
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.copies.damage import sources_with_accepted_damage
from shoal.core.data.volumes import records
from shoal.core.data.volumes.damage import plan_acceptance, plan_rebuilds, plan_replaceable
from shoal.core.tasks.waits import damage_wait
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.manager.volumes.archives import node_to_export
from shoal.model.actions import PatchTask, Remove
from shoal.model.backups import BackupState
from shoal.model.base import replace
from shoal.model.objects import TaskStatus
from shoal.model.specs import Placement
from shoal.model.states import NodeState, TaskState
from shoal.model.volumes.records import DATA_RECORDS, NODE_STAMPS, REPLACEABLE_DATA
from shoal.model.volumes.stamps import Damage, NodeStamps, Stamp
from shoal.store.apply import Change
from tests.unit.backups.test_restores import restore
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of
from tests.unit.volumes.test_missing import READ, lose_disk, texts

BACKED_UP = {"backup.repository": "backups"}


def report(swarm, *generations, node_id="n1", sources=("data",), daemon_id="d1", **more) -> None:
    stamp = Stamp(generations=generations, service_ids=("s-db",), **more)
    stamps = NodeStamps(daemon_id=daemon_id, stamps=dict.fromkeys(sources if generations else (), stamp))
    swarm.apply(*records.plan_stamps(swarm.view, node_id, stamps))
    swarm.settle()


def stamped(*specs, sources=("data",)) -> DataSwarm:
    swarm = DataSwarm(*specs or [spec_of(labels=BACKED_UP)])
    report(swarm, 10, 20, sources=sources)
    return swarm


def states(swarm, source="data") -> dict[str, str]:
    return {copy.node_id: copy.state for copy in DATA_RECORDS.get(swarm.view, source).copies}


def accept(swarm, node_id="", source="data") -> None:
    swarm.apply(*plan_acceptance(swarm.view, source, swarm.view.node(node_id), swarm.new_id, swarm.now_ns))
    swarm.settle()


def back_up(swarm):
    subject = next(iter(subjects(swarm.view)))
    return readiness(swarm.view, subject, subject.service, BackupState(since_ns=0, last_due_ns=0, is_by_hand=True))


def remove_service(swarm) -> None:
    swarm.apply(Remove(kind="service", id="s-db"))
    swarm.settle()


@pytest.mark.parametrize(
    ("generations", "more", "text"),
    [
        ((10,), {}, "has gone back in time"),
        ((10, 30), {}, "has gone back in time"),
        ((), {}, "has gone back in time"),
        ((10, 20), {"damage": Damage.EMPTIED}, "has been emptied"),
        ((10, 20, 30), {"ignored_damage": Damage.REPLACED, "ignored_generation": 30}, "has been replaced"),
    ],
)
def test_a_damaged_copy_is_neither_used_nor_saved_nor_moved_until_it_is_back(generations, more, text) -> None:
    swarm = stamped(spec_of(labels=BACKED_UP), spec_of("reader", READ), spec_of("agent", READ, replicas=None))
    report(swarm, *generations, **more)
    assert f"data of db: volume data on node n1 {text}" in texts(swarm)
    assert states(swarm) == {"n1": "outdated"}
    assert list_volumes(swarm.view, {})[0].note.startswith("damaged")
    for attempt in (back_up, lambda swarm: swarm.begin("n2")):
        with pytest.raises(Conflict, match=text):
            attempt(swarm)
    lose_disk(swarm)
    assert "n1" not in (*swarm.places(), *swarm.places("reader"), *swarm.places("agent"))
    report(swarm, 10, 20)
    assert (swarm.places(), swarm.places("reader"), texts(swarm)) == (["n1"], ["n1"], "")


def test_a_leader_may_miss_many_generations_but_older_data_does_not_catch_up() -> None:
    swarm = stamped()
    report(swarm, *range(30, 38))
    assert not texts(swarm)
    report(swarm, 10)
    report(swarm, *range(40, 48))
    assert "back in time" in texts(swarm)


@pytest.mark.parametrize("damage", [Damage.NONE, Damage.EMPTIED])
def test_an_accepted_copy_is_current_and_guarded_again(damage) -> None:
    swarm = stamped()
    with pytest.raises(NotFound, match="waits to be accepted"):
        accept(swarm)
    report(swarm, 10, damage=damage)
    lose_disk(swarm)
    accept(swarm)
    assert swarm.running("s-db")[0].refused_damage == {"data": ()}
    report(swarm, 10, 30, ignored_damage=damage, ignored_generation=30)
    assert not texts(swarm)
    report(swarm, 10)
    assert "back in time" in texts(swarm)


def test_a_task_that_waits_on_its_node_is_replaced_by_an_acceptance() -> None:
    swarm = stamped()
    swarm.silent.add("n1")
    lose_disk(swarm)
    (task,) = swarm.wanted("s-db")
    assert Damage.EMPTIED in task.refused_damage["data"]
    status = TaskStatus(state=TaskState.PREPARING, err="waits", wait=damage_wait("data", "n1", Damage.EMPTIED))
    swarm.apply(PatchTask(id=task.id, status=status))
    assert "has been emptied" in texts(swarm)
    accept(swarm)
    assert [each.replaces for each in swarm.wanted("s-db")] == [task.id]


def test_a_global_service_goes_on_with_a_finding_for_each_node() -> None:
    swarm = stamped(spec_of(replicas=None))
    report(swarm, 11, 21, node_id="n2")
    report(swarm, 11, node_id="n2")
    report(swarm, 10)
    with pytest.raises(InvalidArgument, match="damaged on n1, n2"):
        accept(swarm)
    accept(swarm, "n1")
    assert texts(swarm) == "data of db: volume data on node n2 has gone back in time"


@pytest.mark.parametrize("node_id", ["n1", "n2"])
def test_one_restore_replaces_all_that_has_gone_back(node_id) -> None:
    swarm = stamped(spec_of("db", "data", "wal"), sources=("data", "wal"))
    report(swarm, 10, sources=("data", "wal"))
    swarm.stop(move := restore(swarm, node_id))
    swarm.complete(move)
    assert (move.volumes, swarm.places(), texts(swarm)) == (("data", "wal"), [node_id], "")


def test_a_move_fails_if_its_source_is_damaged_on_the_way() -> None:
    swarm = stamped()
    swarm.stop(move := swarm.begin("n2"))
    report(swarm, 10)
    with pytest.raises(Conflict, match="damaged on node n1 meanwhile"):
        swarm.complete(move)


def test_an_outdated_copy_is_not_saved_when_the_current_one_is_lost() -> None:
    swarm = stamped()
    swarm.stop(move := restore(swarm, "n2"))
    swarm.complete(move)
    swarm.scale("s-db", 0)
    swarm.settle()
    lose_disk(swarm, "data", node_id="n2")
    assert states(swarm) == {"n1": "outdated", "n2": "lost"}
    with pytest.raises(Conflict, match="only an outdated copy"):
        back_up(swarm)
    remove_service(swarm)
    with pytest.raises(Conflict, match="only an outdated copy"):
        node_to_export(swarm.view, "data", "")
    assert node_to_export(swarm.view, "data", "", as_is=True) == "n1"


@pytest.mark.parametrize(("damage", "places"), [(Damage.EMPTIED, ["n1"]), (Damage.UNMOUNTED, [])])
def test_data_may_be_cleared_after_its_service_was_removed(damage, places) -> None:
    remove_service(swarm := stamped())
    report(swarm, 10, 20, damage=damage)
    swarm.create(spec_of())
    swarm.settle()
    assert swarm.places() == places


def test_a_folder_that_was_missing_for_long_is_not_taken_for_the_same() -> None:
    folder = ("/srv/db",)
    swarm = stamped(spec_of("db", mount("/srv/db")), sources=folder)
    report(swarm, 10, 20, sources=folder, damage=Damage.MISSING)
    report(swarm)
    assert states(swarm, "/srv/db") == {"n1": "lost"}
    report(swarm, 30, sources=folder)
    assert "has been replaced" in texts(swarm)


@pytest.mark.parametrize("is_restored", [False, True])
def test_the_record_outlives_the_service_and_the_node(is_restored) -> None:
    remove_service(swarm := stamped())
    swarm.remove_node("n1")
    swarm.settle()
    assert (states(swarm), NODE_STAMPS.all(swarm.view)) == ({"n1": "lost"}, {})
    if is_restored:
        swarm.complete(restore(swarm, "n3"))
    swarm.create(spec_of())
    swarm.settle()
    assert ("node n1, which was removed" in texts(swarm)) != is_restored


def test_only_so_many_records_of_removed_services_are_kept(monkeypatch) -> None:
    monkeypatch.setattr(records, "MAX_UNUSED_RECORDS", 1)
    swarm = DataSwarm(spec_of("db", "/srv/a", "/srv/b"))
    remove_service(swarm)
    assert list(DATA_RECORDS.all(swarm.view)) == ["/srv/b"]


@pytest.mark.parametrize("source", ["data", "/srv/db"])
@pytest.mark.parametrize("is_removed", [False, True])
def test_a_host_that_joins_again_is_known_by_its_stamp(source, is_removed) -> None:
    swarm = stamped(spec_of("db", source, labels={"home": "n1"}), sources=(source,))
    swarm.remove_node("n1") if is_removed else swarm.set_state("n1", NodeState.DOWN)
    swarm.list_volumes("n3", add=[source])
    report(swarm, 10, 20, 30, node_id="n3", sources=(source,))
    assert (swarm.places(), states(swarm, source), texts(swarm)) == (["n3"], {"n3": "current"}, "")


def test_an_older_clone_does_not_take_the_place_of_its_original() -> None:
    swarm = stamped()
    swarm.list_volumes("n3", add=["data"])
    swarm.set_state("n1", NodeState.DOWN)
    report(swarm, 10, node_id="n3")
    assert "waits for node n1" in swarm.reasons()[0]
    swarm.remove_node("n1")
    swarm.settle()
    assert "on node n3 has gone back in time" in swarm.reasons()[0]


@pytest.mark.parametrize(("daemon_id", "generations"), [("another", (10,)), ("d1", ())])
def test_another_host_does_not_pass_for_a_removed_node(daemon_id, generations) -> None:
    swarm = stamped()
    swarm.remove_node("n1")
    swarm.list_volumes("n3", add=["data"])
    report(swarm, *generations, node_id="n3", daemon_id=daemon_id)
    assert not any("n1" in copy.former_node_ids for copy in Catalog(swarm.view).copies("data"))


def bindings(swarm) -> list[tuple[str, bool | None, bool]]:
    return [(each.node_id, each.waits, each.is_provisional) for each in DATA_RECORDS.get(swarm.view, "data").bindings]


@pytest.mark.parametrize("starts", [True, False])
def test_the_entry_that_assigns_a_task_binds_its_slot_until_it_starts_or_fails(starts) -> None:
    swarm = DataSwarm()
    swarm.create(spec_of())
    while swarm.decide(("orchestrator", "allocator", "scheduler")):
        pass
    assert bindings(swarm) == [("n1", True, True)]
    if starts:
        swarm.settle()
        assert bindings(swarm) == [("n1", True, False)]
    else:
        swarm.apply(PatchTask(id=swarm.wanted("s-db")[0].id, status=TaskStatus(state=TaskState.REJECTED)))
        assert Catalog(swarm.view).newest_binding("db", 1, "data") is None
        (task,) = swarm.tasks("s-db")
        removal = Change(kind="task", id=task.id, old=task, new=None)
        assert "data" in swarm._loops["home recorder"].keys_of_change(swarm.view, removal)


def test_a_task_without_a_binding_is_bound_before_it_is_deleted() -> None:
    swarm = stamped()
    swarm.apply(DATA_RECORDS.put(swarm.view, "data", replace(DATA_RECORDS.get(swarm.view, "data"), bindings=())))
    swarm.scale("s-db", 0)
    while swarm.decide(("orchestrator", "reaper")) | swarm.work():
        pass
    swarm.settle()
    assert (bindings(swarm), list(swarm.tasks("s-db"))) == ([("n1", True, False)], [])


def test_a_copy_that_its_task_has_emptied_is_used_until_it_goes_back_in_time() -> None:
    swarm = stamped(spec_of())
    report(swarm, 10, 20, 30, 40, emptied_generation=30)
    lose_disk(swarm)
    assert ("has been emptied" in texts(swarm), swarm.places()) == (True, ["n1"])
    report(swarm, 10, 20, 30, emptied_generation=30, damage=Damage.EMPTIED, is_emptied_in_use=True)
    lose_disk(swarm)
    assert ("back in time" in texts(swarm), swarm.places()) == (True, [])


@pytest.mark.parametrize(
    ("other", "care"),
    [(spec_of("other", READ, labels={"home": "n1"}), Care.REPLACEABLE), (spec_of("other"), Care.ORDINARY)],
)
def test_data_is_only_replaceable_if_all_its_writers_say_so(other, care) -> None:
    assert Catalog(stamped(spec_of(labels={"replaceable": "data"}), other).view).care("data") == care


@pytest.mark.parametrize("is_taken_back", [True, False])
def test_an_acceptance_for_good_ends_with_its_volume_or_when_it_is_taken_back(is_taken_back) -> None:
    swarm = stamped()
    with pytest.raises(NotFound):
        plan_replaceable(swarm.view, "dada", True, swarm.new_id, swarm.now_ns)
    swarm.apply(*plan_replaceable(swarm.view, "data", True, swarm.new_id, swarm.now_ns))
    report(swarm, 10, 20, 30)
    report(swarm, 10, 20, 30, damage=Damage.REPLACED)
    lose_disk(swarm)
    assert (swarm.places(), texts(swarm), sources_with_accepted_damage(swarm.view, ["data", "wal"], "n1")) == (
        ["n1"],
        "",
        ("data",),
    )
    if is_taken_back:
        swarm.apply(*plan_replaceable(swarm.view, "data", False, swarm.new_id, swarm.now_ns))
    else:
        remove_service(swarm)
        lose_disk(swarm, "data")
    assert not REPLACEABLE_DATA.all(swarm.view)


def test_a_one_off_command_does_not_start_where_its_volume_was() -> None:
    swarm, on_n1 = stamped(), Placement(constraints=("node.id==n1",))
    swarm.create(spec_of("early", labels={"one-off": "detached"}, placement=on_n1))
    swarm.settle()
    swarm.stop(move := swarm.begin("n2"))
    swarm.create(spec_of("late", labels={"one-off": "detached"}, placement=on_n1))
    swarm.complete(move)
    assert "run the command again" in swarm.wanted("s-late")[0].status.err


@pytest.mark.parametrize(
    ("labels", "has_files", "is_reported"), [({}, True, False), ({}, False, True), (BACKED_UP, True, True)]
)
def test_accepting_a_build_accepts_the_next_unless_it_is_empty_or_precious(labels, has_files, is_reported) -> None:
    folder = ("/srv/dist",)
    swarm = stamped(spec_of("db", mount("/srv/dist"), mount("uploads"), labels=labels), sources=folder)
    report(swarm, 10, 20, sources=folder, damage=Damage.DETACHED, is_rebuilt=True)
    rebuilds = plan_rebuilds(swarm.view, "/srv/dist")
    accept(swarm, source="/srv/dist")
    swarm.apply(*rebuilds)
    report(swarm, 10, 20, 30, sources=folder, is_rebuilt=True)
    report(swarm, 10, 20, 30, sources=folder, damage=Damage.DETACHED, is_rebuilt=has_files)
    assert ("was replaced" in texts(swarm)) is is_reported
