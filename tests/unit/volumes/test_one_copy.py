"""In a stack that `shoal` has deployed, a volume is one volume, and the stack's data stays on one node."""

from __future__ import annotations

import pytest

from shoal.core.data.backups.subjects import subjects
from shoal.core.data.volumes.findings import data_findings
from shoal.core.data.volumes.moves.drain import plan_drains
from shoal.core.data.volumes.moves.outcome import data_left, restart_error
from shoal.core.data.volumes.reused_data import returning_data
from shoal.core.deployments import history
from shoal.core.status.host_failures import host_failures
from shoal.errors import Conflict, NotFound
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.base import replace
from shoal.model.containers.spec import BindOptions, Driver, VolumeOptions
from shoal.model.specs import Placement
from shoal.model.states import Availability, NodeState
from shoal.model.volumes.moves import MOVES
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of
from tests.unit.volumes.test_missing import lose_disk, note_backup, texts
from tests.unit.volumes.test_records import BACKED_UP, accept, remove_service, report
from tests.unit.volumes.test_writers import on

STACK = {NAMESPACE_LABEL: "shop"}
DATA = replace(mount("data"), volume_options=VolumeOptions(labels=STACK))
SOCKET = replace(mount("socket"), volume_options=VolumeOptions(driver_config=Driver(options={"type": "tmpfs"})))
FOLDER = replace(mount("/srv/db"), bind_options=BindOptions(create_mountpoint=True))


def deployed(*specs, swarm=None, home_id="") -> DataSwarm:
    swarm = swarm or DataSwarm()
    record = replace(history.new_deployment(swarm.view, "shop", ["db"], "", swarm.now_ns), home_id=home_id)
    swarm.apply(*history.plan_storing(swarm.view, record))
    for spec in specs:
        swarm.create(replace(spec, labels=spec.labels | STACK))
    swarm.settle()
    return swarm


def drain(swarm, node_id="n1") -> None:
    swarm.set_availability(node_id, Availability.DRAIN)
    swarm.pass_seconds(1)
    while actions := plan_drains(swarm.view, swarm.new_id, swarm.now_ns).actions:
        swarm.apply(*actions)
        (move,) = (each for each in MOVES.all(swarm.view).values() if not each.is_tidy)
        swarm.carry_out(move)


def scale(swarm, replicas) -> None:
    swarm.scale("s-db", replicas)
    swarm.settle()


def test_replicas_share_one_copy_and_one_backup_and_wait_for_its_node() -> None:
    swarm = deployed(spec_of("db", DATA, replicas=2, labels=BACKED_UP))
    scale(swarm, 3)
    assert (swarm.places(), texts(swarm), len(list(subjects(swarm.view)))) == (["n1"] * 3, "", 1)
    assert next(host_failures(swarm.view, swarm.now_ns)).stops == {"db": "it waits for its data"}
    swarm.set_state("n1", NodeState.DOWN)
    scale(swarm, 4)
    assert [reason[:17] for reason in swarm.reasons()] == ["waits for node n1"] * 4


def test_a_new_replica_does_not_create_a_missing_volume() -> None:
    lose_disk(swarm := deployed(spec_of("db", DATA)), "data")
    scale(swarm, 2)
    assert not swarm.places()


def test_users_that_lose_their_node_start_together() -> None:
    swarm = deployed(spec_of("db", DATA, replicas=2), spec_of("worker", DATA))
    swarm.remove_node("n1")
    swarm.settle()
    assert swarm.places() + swarm.places("worker") == ["n2"] * 3
    assert "started without the data" in texts(swarm)


@pytest.mark.parametrize(
    "spec",
    [
        spec_of("db", DATA, replicas=None),
        spec_of("db", replace(DATA, source="data-{{.Task.Slot}}"), replicas=3),
        spec_of("db", DATA, replicas=3, placement=Placement(max_replicas=1)),
        spec_of("db", DATA, replicas=3, labels={"stateful": "false"}),
    ],
)
def test_a_file_may_ask_for_a_copy_on_each_node(spec) -> None:
    swarm = deployed(spec)
    assert sorted(swarm.places()) == ["n1", "n2", "n3"]
    assert not any(each.needs_person for each in data_findings(swarm.view))


def test_existing_copies_stay_and_are_reported_until_one_is_chosen() -> None:
    swarm = deployed(swarm=DataSwarm(replace(spec_of("db", DATA, replicas=2), labels=STACK)))
    swarm.set_image("s-db", "next")
    swarm.settle()
    assert swarm.places() == ["n1", "n2"]
    scale(swarm, 1)
    assert "volume data has separate copies on n1 (db.1) and n2 (db.2)" in texts(swarm)
    with pytest.raises(NotFound):
        accept(swarm, "n3")
    accept(swarm, "n2")
    scale(swarm, 3)
    assert (swarm.places(), texts(swarm)) == (["n2"] * 3, "")


@pytest.mark.parametrize(
    ("spec", "refusal"),
    [(spec_of(placement=on("n1")), "exclude node n2"), (spec_of("db", "data", "wal"), "volume wal")],
)
def test_a_copy_that_no_task_has_made_is_reported_and_not_chosen_at_any_price(spec, refusal) -> None:
    swarm = DataSwarm(spec)
    swarm.list_volumes("n2", add=["data"])
    assert "node n2 has a volume data that no task uses" in texts(swarm)
    with pytest.raises(Conflict, match=refusal):
        accept(swarm, "n2")


def test_services_that_share_a_socket_fail_over_together() -> None:
    swarm = deployed(spec_of("db", SOCKET), spec_of("web", SOCKET, replicas=2))
    assert swarm.places() + swarm.places("web") == ["n1"] * 3
    swarm.set_state("n1", NodeState.DOWN)
    swarm.settle()
    assert swarm.places() + swarm.places("web") == ["n2"] * 3
    deployed(spec_of("apart", SOCKET, placement=on("n3")), swarm=swarm)
    assert "share the tmpfs volume socket, but run on different nodes" in texts(swarm)


def test_the_user_of_a_socket_follows_the_data_of_its_server() -> None:
    swarm = deployed(spec_of("web", SOCKET), spec_of("db", DATA, SOCKET))
    swarm.carry_out(swarm.begin("n3"))
    assert swarm.places() == swarm.places("web") == ["n3"]
    swarm.set_state("n3", NodeState.DOWN)
    swarm.settle()
    assert "n3, which has the other users of its volumes but is down" in swarm.reasons("web")[0]


def test_the_data_of_a_stack_starts_and_is_drained_together() -> None:
    home = {"home": "n2"}
    swarm = deployed(spec_of("queue", "jobs"), spec_of("cache", "cache"), home_id="n2")
    deployed(
        spec_of("db", DATA, FOLDER, SOCKET, labels=home, replicas=2),
        spec_of("nginx", replace(DATA, read_only=True), labels=home),
        spec_of("files", replace(FOLDER, read_only=True), labels=home),
        spec_of("web", SOCKET),
        swarm=swarm,
    )

    def places() -> list[str]:
        return [place for service in swarm.view.services() for place in swarm.places(service.spec.name)]

    assert places() == ["n2"] * 7
    drain(swarm, "n2")
    assert (places(), texts(swarm)) == (["n1"] * 7, "")


@pytest.mark.parametrize(("on_drain", "left"), [("move", ["/srv/db"]), ("wait", [])])
def test_a_drain_names_the_folder_that_only_a_person_moves(on_drain, left) -> None:
    drain(swarm := deployed(spec_of("db", "/srv/db", labels={"home": "n1", "stateful.on-drain": on_drain})))
    assert (swarm.places(), data_left(swarm.view, swarm.node("n1"))) == ([], left)


def test_data_that_comes_back_into_use_is_named_with_its_age() -> None:
    swarm = DataSwarm(spec_of())
    service = swarm.service("s-db")
    report(swarm, swarm.now_ns)
    assert not returning_data(swarm.view, service, swarm.now_ns)
    remove_service(swarm)
    swarm.pass_seconds(3 * 86_400)
    (warning,) = returning_data(swarm.view, service, swarm.now_ns)
    assert "volume data on node n1, which was last used 3 days ago" in warning
    swarm.remove_node("n1")
    assert not returning_data(swarm.view, service, swarm.now_ns)


def test_a_drain_moves_a_volume_whose_writer_has_no_task() -> None:
    home = {"home": "n1"}
    swarm = deployed(spec_of("db", DATA, labels=home), spec_of("nginx", replace(DATA, read_only=True), labels=home))
    scale(swarm, 0)
    drain(swarm)
    scale(swarm, 1)
    assert swarm.places() == swarm.places("nginx") == ["n2"]


def test_every_user_of_a_volume_on_a_dead_node_is_offered_its_backup() -> None:
    swarm = deployed(spec_of("db", DATA), spec_of("worker", DATA))
    note_backup(swarm, "data")
    swarm.set_state(swarm.places("db")[0], NodeState.DOWN)
    swarm.pass_seconds(120)
    offered = {each.subject for each in data_findings(swarm.view) if "restore --node n" in each.remedy}
    assert offered == {"db", "worker"}


@pytest.mark.parametrize(("labels", "is_error"), [({"depends-on": "db"}, False), ({}, True)])
def test_an_application_may_fail_while_the_same_drain_moves_its_database(labels, is_error) -> None:
    swarm = deployed(spec_of("db", DATA), spec_of("app", replace(DATA, source="uploads"), labels=labels))
    drain(swarm)
    swarm.pass_seconds(5)
    swarm.finish(swarm.running("s-app")[0])
    swarm.pass_seconds(1)
    (move,) = (each for each in MOVES.all(swarm.view).values() if "uploads" in each.volumes)
    assert bool(restart_error(swarm.view, move)) == is_error
