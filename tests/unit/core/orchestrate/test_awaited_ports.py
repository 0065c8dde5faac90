"""A task that accepts connections gives way only to one that does."""

from __future__ import annotations

import pytest

from shoal.core.dispatch.ingress import publish
from shoal.core.dispatch.traffic_reasons import own_traffic
from shoal.core.orchestrate.ports.awaited_ports import RESTART_TIMEOUT_NS, with_awaited_ports
from shoal.core.tasks.listening import IMAGE_PORT, MAX_PORTS_REPORTED, ports_to_await, reported_ports
from shoal.model.actions import Create
from shoal.model.base import replace
from shoal.model.objects import Revision, Service, Task, TaskStatus, UpdateStatus
from shoal.model.specs import EndpointSpec, PortConfig, ServiceSpec, UpdateConfig
from shoal.model.states import TaskState, UpdateState
from tests.doubles.releasing import ReleasingSwarm, container, scaled
from tests.doubles.swarm import service_spec

LONGER_THAN_THE_DEADLINE_SECONDS = 700


def reached_by(text: str, spec: ServiceSpec | None = None) -> ServiceSpec:
    """`8080:80 53:53/udp route route:3000`"""
    ports, labels = [], {}
    for word in text.split():
        numbers, _, protocol = word.partition("/")
        source, _, target = numbers.partition(":")
        if source == "route":
            labels = {"shoal.https": "site.test"} | ({"shoal.https.port": target} if target else {})
        else:
            ports.append(PortConfig(published_port=int(source), target_port=int(target), protocol=protocol))
    return replace(spec or service_spec(), endpoint_spec=EndpointSpec(ports=tuple(ports)), labels=labels)


def site(replicas: int | None = 2, nodes: int = 2, labels=None, template=None, **config):
    """A service that listens on one of its two published ports, and starts first."""
    swarm = ReleasingSwarm(nodes)
    swarm.listening = {"old": (80,), "new": (80,), "crashing": (80,), "both": (80, 443), "deaf": (), "mute": (443,)}
    spec = reached_by("8080:80 8443:443", service_spec("web", replicas, "old", **(template or {})))
    update = UpdateConfig(**({"parallelism": 1, "order": "start-first"} | config))
    return swarm, swarm.launch(replace(spec, update_config=update, labels=labels or {}))


def release(swarm: ReleasingSwarm, id_: str, image: str, seconds: float = LONGER_THAN_THE_DEADLINE_SECONDS) -> None:
    swarm.send(id_, container(image=image))
    swarm.pass_seconds(seconds)


@pytest.mark.parametrize(
    ("before", "listening", "after", "awaited"),
    [
        ("8080:80", (80,), "8080:80", {80}),
        ("8080:80", (), "8080:80", set()),
        ("8080:80", None, "8080:80", set()),
        ("8080:80 9229:9229", (80,), "8080:80 9229:9229", {80}),
        ("8080:80 9229:9229", (80,), "9229:9229", set()),
        ("8080:80", (80,), "8080:80 9229:9229", {80}),
        ("8080:80", (80,), "8080:8000", {8000}),
        ("8080:80", (80,), "9090:80", {80}),
        ("8080:80", (80,), "9090:9000", {9000}),
        ("0:80 0:81", (80,), "0:80 0:81", {80}),
        ("8080:80", (80,), "8080:80/udp", set()),
        ("8080:80", (80,), "route", {IMAGE_PORT}),
        ("route", (3000,), "route", {IMAGE_PORT}),
        ("route", (3000,), "route:4000", {4000}),
        ("route:81", (80,), "route:80", {80}),
    ],
)
def test_a_task_awaits_the_ports_at_which_its_predecessor_was_reached(before, listening, after, awaited):
    status = TaskStatus(listening_ports=listening, exposed_port=3000 if "route" in before else 0)
    old = Task(id="t", service_id="s", spec_version=1, running_since_ns=1, status=status)
    assert ports_to_await(reached_by(after), old, reached_by(before)) == awaited


def test_a_long_list_of_ports_keeps_the_published_ones():
    reported = reported_ports(range(1000, 2000), {1999})
    assert (len(reported), reported[0]) == (MAX_PORTS_REPORTED, 1999)


@pytest.mark.parametrize("labels", [{}, {"shoal.update.strategy": "blue-green"}, {"shoal.update.canary": "1"}])
@pytest.mark.parametrize("replicas", [2, None])
@pytest.mark.parametrize("image", ["deaf", "mute"])
def test_a_release_that_does_not_listen_replaces_nothing(labels, replicas, image):
    swarm, id_ = site(replicas, labels=labels)
    before = [task.id for task in swarm.running(id_)]
    release(swarm, id_, image)
    assert [task.id for task in swarm.running(id_)] == before
    assert swarm.update_state(id_) == "paused"
    assert "accepts no connections on port 80: " in swarm.service(id_).update_status.message


def test_one_bad_release_does_not_let_the_next_one_pass():
    swarm, id_ = site(order="stop-first")
    for image in ("deaf", "mute") * 4:
        release(swarm, id_, image)
        assert (swarm.update_state(id_), swarm.images(id_)) == ("paused", ["old"])
    release(swarm, id_, "new")
    assert (swarm.update_state(id_), swarm.images(id_)) == ("completed", ["new", "new"])


def test_a_rollback_does_not_wait_for_ports_that_only_the_later_release_used():
    swarm, id_ = site()
    release(swarm, id_, "both")
    swarm.go_back(id_)
    swarm.pass_seconds(60)
    assert (swarm.update_state(id_), swarm.images(id_)) == ("rollback_completed", ["old", "old"])


@pytest.mark.parametrize("cause", ["crashes", "a short history"])
def test_a_rollback_ends_in_slots_that_do_not_remember_the_ports_of_its_release(cause):
    swarm, id_ = site(1)
    swarm.limit_history(1 if cause == "a short history" else 5)
    release(swarm, id_, "both")
    for _ in range(6 if cause == "crashes" else 0):
        swarm.finish(*swarm.running(id_))
        swarm.pass_seconds(10)
    swarm.go_back(id_)
    swarm.pass_seconds(200)
    assert (swarm.update_state(id_), set(swarm.images(id_))) == ("rollback_completed", {"old"})


def test_restarts_and_new_replicas_wait_for_a_limited_time():
    swarm, id_ = site(1)
    swarm.finish(swarm.running(id_)[0])
    swarm.pass_seconds(10)
    swarm.send(id_, scaled(2))
    swarm.pass_seconds(10)
    waits = [(task.awaited_ports, task.ports_timeout_ns) for task in swarm.running(id_)]
    assert waits == [((80,), RESTART_TIMEOUT_NS)] * 2


def test_a_restart_that_failed_without_a_name_in_dns_gets_one_at_once_the_next_time():
    swarm, id_ = site(1)
    swarm.finish(swarm.running(id_)[0])
    swarm.finish(next(task for _ in swarm.rounds() for task in swarm.tasks(id_, TaskState.STARTING)))
    swarm.pass_seconds(10)
    assert [task.ports_timeout_ns for task in swarm.running(id_)] == [0]


def test_replicas_that_come_with_a_release_get_no_traffic_until_they_listen():
    swarm, id_ = site(1)
    swarm.send(id_, lambda spec: scaled(3)(container(image="deaf")(spec)))
    swarm.pass_seconds(120)
    assert swarm.images(id_) == ["old"]


def test_rebalancing_keeps_a_task_whose_successor_does_not_listen():
    swarm, id_ = site(2, nodes=1)
    swarm.listening["old"] = ()
    swarm.add_node("n2", 2)
    swarm.patch_service(id_, rebalancing=True)
    swarm.pass_seconds(LONGER_THAN_THE_DEADLINE_SECONDS)
    assert [task.node_id for task in swarm.running(id_)] == ["n1", "n1"]
    assert swarm.tasks(id_, TaskState.SHUTDOWN)


def test_the_release_of_a_sleeping_service_must_answer_its_route():
    spec = reached_by("route:3000")
    spec = replace(spec, labels=spec.labels | {"shoal.autoscale": "0-3"})
    revision = Revision(id="s.2", service_id="s", spec_version=2, spec=spec)
    service = Service(id="s", spec=spec, spec_version=2, update_status=UpdateStatus(state=UpdateState.UPDATING))
    task = Task(id="t", service_id="s", spec_version=2, slot=1)
    assert with_awaited_ports([Create(object=task)], service, (), lambda _: revision) == [
        Create(object=replace(task, awaited_ports=(3000,)))
    ]


@pytest.mark.parametrize(("listening", "count"), [([(80,), ()], 1), ([(), ()], 2), ([(80,), None], 2)])
def test_a_published_port_prefers_the_tasks_that_listen(listening, count):
    swarm, id_ = site(2)
    pairs = zip(swarm.running(id_), listening, strict=True)
    tasks = [replace(task, status=replace(task.status, listening_ports=ports)) for task, ports in pairs]
    port = publish(swarm.service(id_), map(own_traffic, tasks), swarm.view, "ingress-id").ports[0]
    assert [each.task_id for each in port.backends] == [task.id for task in tasks[:count]]


def test_an_update_is_not_complete_while_the_old_release_may_still_get_requests():
    swarm, id_ = site(1, monitor=1_000_000)
    (old,) = swarm.running(id_)
    swarm.silent.add(old.node_id)
    release(swarm, id_, "new", 1)
    assert [task.status.state for task in swarm.wanted(id_)] == [TaskState.RUNNING]
    assert swarm.update_state(id_) == "updating"
    swarm.pass_seconds(2)
    assert swarm.update_state(id_) == "completed"
