"""Placement by labels, devices and drivers, and where the data of a slot leaves no choice."""

from __future__ import annotations

from collections import Counter

import pytest

from shoal.core.data.volumes.findings import data_findings
from shoal.core.orchestrate.rebalance import unmet_requirements
from shoal.core.placement.nodes import NodeInfo
from shoal.core.placement.place import explain, label_of, place
from shoal.core.placement.resources import HostRequirements, needs_of
from shoal.core.schedule.predecessor_capacity import fits_instead
from shoal.core.services.data_sources import sources_of
from shoal.core.services.drivers import has_drivers
from shoal.core.services.stateful import DATA_FAILOVER_DELAY_NS, failover_delay_ns, is_stateful_by_default
from shoal.model.actions import PatchTask, Remove
from shoal.model.base import replace
from shoal.model.objects import Cluster, ContainerStatus, Plugin, TaskStatus
from shoal.model.specs import (
    ClusterSpec,
    GenericResource,
    Placement,
    PlacementPreference,
    ResourceRequirements,
    Resources,
    SpreadOver,
    UpdateConfig,
)
from shoal.model.states import Availability, TaskState
from tests.doubles.swarm import PureSwarm, service_spec
from tests.unit.core.schedule.test_data import VOLUME, db, nodes_of, started, waiting
from tests.unit.core.schedule.test_rebalance import spread, uneven
from tests.unit.core.schedule.test_schedule import infos, node, request


def described(**changes):
    one = node("n1")
    return replace(one, description=replace(one.description, **changes))


def test_tasks_are_spread_over_labels_of_the_engine_too() -> None:
    one = described(engine_labels={"rack": "a"})
    assert [label_of(one, each) for each in ("Engine.Labels.rack", "node.labels.rack", "rack")] == ["a", "", ""]


def test_spreading_ends_when_every_branch_is_full() -> None:
    wanted = request(needs=HostRequirements(nano_cpus=2 * 10**9), spread=("node.labels.zone",))
    found = place(wanted, 3, infos(node("n1", zone="a"), node("n2", zone="b")))
    assert Counter(found.node_ids) == {"n1": 1, "n2": 1}
    assert "insufficient resources on 2 nodes" in found.explanation


def test_an_explanation_counts_only_the_nodes_that_fail() -> None:
    known = infos(node("n1"), node("n2", availability="pause"))
    assert explain(request(), known) == "no suitable node (1 node not available for new tasks)"


def test_a_task_that_leaves_frees_its_devices_and_ports() -> None:
    known, needs = infos(node("n1")), HostRequirements(generic=(("gpu", 2), ("ssd", 2)), host_ports=(("tcp", 80),))
    first = place(request(needs=needs), 2, known)
    assert first.node_ids == ("n1",)
    known["n1"].release("s", needs, first.claims[0])
    assert place(request(needs=needs), 2, known) == first


def test_resources_without_an_amount_count_for_nothing() -> None:
    resources = Resources(generic_resources=(GenericResource(),))
    assert not NodeInfo(described(resources=resources)).generic
    spec = service_spec(resources=ResourceRequirements(reservations=resources))
    assert needs_of(spec, None) == HostRequirements()


def test_a_node_needs_the_drivers_of_a_task() -> None:
    one = described(plugins=(Plugin(type="Volume", name="vieux/sshfs:latest"),))
    assert has_drivers(one, [("Volume", "docker.io/vieux/sshfs")])
    assert not has_drivers(one, [("Volume", "vieux/sshfs"), ("Log", "vieux/sshfs")])


def test_a_task_cannot_take_the_room_of_another_on_a_node_that_is_gone() -> None:
    swarm, id_ = started(db())
    [task], view = swarm.running(id_), swarm.view
    successor = replace(task, id="next", node_id="")
    assert fits_instead(successor, task, swarm.node("n1"), view, swarm.now_ns)
    assert not fits_instead(successor, task, None, view, swarm.now_ns)


def test_rebalancing_fills_the_emptiest_node_of_the_emptiest_rack() -> None:
    levels = [PlacementPreference(spread=SpreadOver(spread_descriptor=f"node.labels.{each}")) for each in "zr"]
    swarm, id_ = uneven(service_spec("web", 4, placement=Placement(preferences=tuple(levels))))
    swarm.add_node("n4", 4)
    swarm.set_labels("n3", z="b", r="1")
    swarm.set_labels("n4", z="b", r="2")
    swarm.settle()
    assert spread(swarm, id_) == [1, 1, 1, 1]


def test_no_task_is_moved_just_before_its_update() -> None:
    swarm, id_ = uneven(service_spec("web", 4))
    swarm.set_image(id_, "new")
    found = unmet_requirements(swarm.service(id_), swarm.tasks(id_), swarm.tables.nodes.rows, swarm.view.revision_of)
    assert found == ([], "its update has not started yet")


def test_a_new_task_with_data_says_once_why_it_has_no_node() -> None:
    swarm = PureSwarm(2)
    id_ = swarm.create(db(placement=Placement(constraints=("node.labels.disk==ssd",))))
    swarm.settle()
    assert waiting(swarm, id_) == ["no suitable node (scheduling constraints not satisfied on 2 nodes)"]
    swarm.set_labels("n2", disk="ssd")
    swarm.settle()
    assert nodes_of(swarm, id_) == {1: "n2"}


def test_a_task_that_finds_no_other_node_has_not_left_its_data() -> None:
    swarm, id_ = started(db(stateful=False))
    for each in ("n2", "n3", "n1"):
        swarm.set_availability(each, Availability.DRAIN)
    swarm.settle()
    assert [(task.node_id, task.data_notice) for task in swarm.wanted(id_)] == [("", "")]
    swarm.set_availability("n1", Availability.ACTIVE)
    swarm.settle()
    assert [(task.node_id, task.data_notice) for task in swarm.running(id_)] == [("n1", "")]


def test_a_task_does_not_wait_for_others_that_stop_at_its_home() -> None:
    swarm, id_ = started(db())
    swarm.scale(id_, 0)
    swarm.settle()
    swarm.silent.add("n1")
    swarm.apply(Remove(kind="service", id="s-ballast"))
    swarm.scale(id_, 1)
    swarm.settle()
    assert [task.node_id for task in swarm.wanted(id_)] == ["n1"]


def test_a_task_that_started_and_never_became_healthy_may_have_written_data() -> None:
    swarm = PureSwarm(3)
    swarm.silent.add("n1")
    id_ = swarm.create(db(stateful=True))
    swarm.settle()
    [task] = swarm.wanted(id_)
    container = ContainerStatus(container_id="c", exit_code=137)
    swarm.apply(PatchTask(id=task.id, status=TaskStatus(state=TaskState.FAILED, container=container)))
    swarm.silent.clear()
    swarm.create(service_spec("ballast", 3, placement=Placement(constraints=("node.id==n1",))))
    swarm.settle()
    assert nodes_of(swarm, id_) == {1: task.node_id}


def test_the_doctor_warns_of_two_writers_during_updates() -> None:
    swarm, _ = started(replace(db(stateful=True), update_config=UpdateConfig(order="start-first")))
    [finding] = data_findings(swarm.view)
    assert "both will write to its volume" in finding.text
    assert "stop-first" in finding.remedy


@pytest.mark.parametrize(
    "cluster", [None, Cluster(id="c", spec=ClusterSpec(labels={"shoal.failover-delay": "a while"}))]
)
def test_without_usable_settings_the_defaults_for_data_apply(cluster) -> None:
    assert not is_stateful_by_default(cluster)
    assert failover_delay_ns(cluster, has_data=True) == DATA_FAILOVER_DELAY_NS


def test_a_stored_source_with_an_invalid_template_is_taken_as_written() -> None:
    [source] = sources_of(db(replace(VOLUME, source="data-{{.Nothing}}")), "id", 1)
    assert source.name == "data-{{.Nothing}}"
