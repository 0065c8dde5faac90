"""What is said about data before anything happens to it: who inherits it, who moves with it, and what to do."""

from __future__ import annotations

import pytest

from shoal.core.cluster.shutdown import connected_status
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.members.homes import nodes_of_other_members
from shoal.core.data.volumes.folders import Folders, PathSurvey
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import group_of
from shoal.core.data.volumes.moves.placement import leaves_by_move, with_availability
from shoal.core.data.volumes.moves.requests import new_move
from shoal.core.data.volumes.named_storage import reaches
from shoal.core.data.volumes.remedies import last_snapshot, restore_elsewhere
from shoal.core.data.volumes.shared.lost_writers import obstacle_to_removal, possible_writing_ns
from shoal.core.data.volumes.sharing import needs_chosen_home
from shoal.core.data.volumes.stack_removal import stack_volumes
from shoal.core.one_off import next_release_spec
from shoal.core.placement.nodes import survey
from shoal.errors import Conflict
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Remove
from shoal.model.backups import SAVED_DATA, SavedCopy, SavedData, Snapshot
from shoal.model.base import replace
from shoal.model.containers.spec import Driver, VolumeOptions
from shoal.model.objects import Service
from shoal.model.requests import RunRequest
from shoal.model.states import Availability, ShutdownStage, TaskState
from tests.unit.volumes.swarm import DataSwarm, mount, spec_of


def test_writers_that_want_their_own_copies_get_no_common_home():
    chain = [spec_of("a", "one"), spec_of("b", "one", "two")]
    assert needs_chosen_home([*chain, spec_of("c", "two")])
    assert not needs_chosen_home([*chain, spec_of("c", "two", labels={"stateful": "false"})])


@pytest.mark.parametrize(("labels", "moved"), [({}, {"data", "/srv/logs"}), ({"stateful.failover": "30s"}, {"data"})])
def test_a_folder_on_shared_storage_does_not_move_along(labels, moved):
    swarm = DataSwarm(spec_of("db", "data", "/srv/logs", labels=labels))
    (task,) = swarm.wanted("s-db")
    assert set(group_of(swarm.view, ["data"], task.node_id).volumes) == moved


def test_a_reader_without_a_writer_does_not_stay_on_a_drained_node():
    swarm = DataSwarm(spec_of("web", mount("/srv/site", read_only=True)))
    drained = with_availability(swarm.node(swarm.places("web")[0]), Availability.DRAIN)
    assert not leaves_by_move(swarm.view, swarm.view.service("s-web"), 1, drained)


def test_a_move_leaves_the_copy_of_another_replica_alone():
    swarm = DataSwarm(spec_of(replicas=2))
    first, second = swarm.places()
    move = new_move(swarm.view, "move", "data", swarm.node(first), swarm.node("n3"), swarm.now_ns)
    swarm.carry_out(swarm.put(move))
    assert [Catalog(swarm.view).node_id("db", slot, "data") for slot in (1, 2)] == ["n3", second]


def test_a_service_that_is_removed_during_a_move_has_its_data_on_the_target():
    swarm = DataSwarm(spec_of())
    move = swarm.begin("n3")
    swarm.stop(move)
    swarm.apply(Remove(kind="service", id="s-db"))
    swarm.complete(move)
    assert Catalog(swarm.view).node_id("db", 1, "data") == "n3"


def test_a_member_keeps_off_the_node_to_which_another_is_moving():
    swarm = DataSwarm(spec_of("db", "data-{{.Task.Slot}}", replicas=3, labels={"quorum": "true"}), node_count=4)
    service = swarm.view.service("s-db")
    swarm.begin("n4", "data-1")
    assert "n4" in nodes_of_other_members(swarm.view, service, 2)
    assert "n4" not in nodes_of_other_members(swarm.view, service, 1)


def test_the_remedy_names_the_backup_of_the_lost_volume():
    swarm = DataSwarm(spec_of("db", "data", "logs"))
    saved = (Snapshot(volume="data", at_ns=1), Snapshot(volume="logs", at_ns=2))
    for each in saved:
        copy = SavedCopy(snapshot=each, service_name="db", slot=1)
        swarm.apply(SAVED_DATA.put(swarm.view, each.volume, SavedData(copies=(copy,))))
    assert last_snapshot(swarm.view, swarm.view.service("s-db"), 1, "data") == saved[0]


def test_the_remedy_says_if_no_node_could_take_a_restore():
    swarm = DataSwarm(spec_of(), node_count=1)
    first, second = restore_elsewhere(swarm.view, swarm.view.service("s-db"), 1, Snapshot(volume="data"), "n1")
    assert first.text.startswith("no other node can take it")
    assert second.command == "shoal volume restore --node NODE data"


def test_a_silent_node_with_only_other_volumes_does_not_prevent_the_removal_of_a_stack():
    swarm = DataSwarm()
    swarm.list_volumes("n2", add=["blog_data"])
    assert list(stack_volumes(swarm.view, "shop", {})) == []
    with pytest.raises(Conflict, match="doesn't answer"):
        list(stack_volumes(swarm.view, "blog", {}))


@pytest.mark.parametrize(("node_count", "is_warned"), [(1, False), (2, True)])
def test_a_volume_is_only_called_split_if_there_are_several_nodes(node_count, is_warned):
    view = DataSwarm(node_count=node_count).view
    specs = [spec_of("web", replicas=2, labels={"stateful": "false"}), spec_of("worker")]
    found = PathSurvey(found={node.id: frozenset() for node in view.nodes()})
    warnings = Folders(view, specs, found, survey(view.nodes(), view, 0)).advice
    assert any("each node has its own volume data" in warning.text for warning in warnings) is is_warned


def test_a_local_volume_hides_a_shared_one_of_its_name():
    swarm = DataSwarm()
    node = swarm.node("n1")
    node = replace(node, description=replace(node.description, shared_volumes={"data": "local"}))
    assert reaches(node, "data", "local")
    assert not reaches(replace(node, volumes=("data",)), "data", "local")


@pytest.mark.parametrize("labels", [{}, {"stateful.failover": "30s"}])
def test_only_a_lease_delays_the_removal_of_a_node(labels):
    swarm = DataSwarm(spec_of("db", "/mnt/nfs", labels=labels), node_count=1)
    assert bool(obstacle_to_removal(swarm.view, swarm.node("n1"))) is bool(labels)
    shut_down = replace(swarm.node("n1"), status=connected_status(ShutdownStage.STOPPED, ""))
    assert obstacle_to_removal(swarm.view, shut_down) == ""


def test_nobody_waits_for_a_writer_that_has_ended():
    swarm = DataSwarm(spec_of("db", "/mnt/nfs", labels={"stateful.failover": "30s"}))
    (task,) = swarm.wanted("s-db")
    ended = replace(task, status=replace(task.status, state=TaskState.SHUTDOWN))
    assert possible_writing_ns(swarm.view, task, swarm.now_ns) > 30 * SECOND_NS
    assert possible_writing_ns(swarm.view, ended, swarm.now_ns) == 0


def test_a_command_before_the_first_release_runs_at_the_labelled_home():
    spec = spec_of(labels={"home": "n3"})
    request = RunRequest(args=("seed",), with_volumes=True)
    one_off, _ = next_release_spec(DataSwarm().view, Service(id="new", spec=spec), spec, request, "abcdef")
    assert one_off.task_template.placement.constraints == ("node.id==n3",)


@pytest.mark.parametrize(
    ("spec", "on_own_disk", "is_tied"),
    [
        (spec_of("db", "/srv/db"), ["/srv/db"], True),
        (spec_of("db", "/srv/db"), [], False),
        (spec_of("db", "/srv/db", labels={"stateful": "false"}), ["/srv/db"], False),
        (spec_of("db", "/srv/db", labels={"stateful.failover": "60s"}), ["/srv/db"], False),
        (spec_of("db", mount("/srv/db", read_only=True)), ["/srv/db"], False),
        (spec_of("db", "/var/log"), ["/var/log"], False),
    ],
    ids=["own disks", "network", "label", "lease", "reader", "system"],
)
def test_a_folder_that_all_nodes_have_ties_its_writer_unless_it_is_shared(spec, on_own_disk, is_tied):
    assert bool(home_for(DataSwarm(), spec, on_own_disk)) is is_tied


@pytest.mark.parametrize("replicas", [1, 2])
def test_a_running_service_is_only_tied_to_the_node_that_it_has(replicas):
    spec = spec_of("db", "/srv/db", replicas=replicas)
    swarm = DataSwarm(spec)
    assert home_for(swarm, spec, ["/srv/db"]) == (swarm.places("db")[0] if replicas == 1 else None)


def home_for(swarm, spec, on_own_disk, **more):
    view = swarm.view
    found = {node.id: frozenset({"/srv/db", "/var/log"}) for node in view.nodes()}
    paths = PathSurvey(found=found, on_own_disk=on_own_disk, **more)
    return Folders(view, [spec], paths, survey(view.nodes(), view, 0)).services["db"].labels.get("shoal.home")


@pytest.mark.parametrize("with_files", ["n1", "n2", "n3"])
def test_a_new_service_goes_to_the_node_whose_folder_has_files(with_files):
    swarm = DataSwarm()
    empty = {node.id: ["/srv/db"] for node in swarm.view.nodes() if node.id != with_files}
    assert home_for(swarm, spec_of("db", "/srv/db"), ["/srv/db"], empty=empty) == with_files


def test_a_task_waits_for_the_folder_that_its_volume_shows():
    driver = Driver(name="local", options={"type": "none", "o": "bind", "device": "/srv/db"})
    swarm = DataSwarm(spec_of("db", replace(mount("data"), volume_options=VolumeOptions(driver_config=driver))))
    assert Homes(swarm.view).waits(swarm.view.service_named("db"))
