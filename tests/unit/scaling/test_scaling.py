"""Scaling by load, with the real plans of the leader around it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from shoal.api.views.service import service_status, service_view
from shoal.core.scaling.decision import Decision, History, decide, total_load
from shoal.core.scaling.policy import ScalingPolicy, check_scaling, parse_policy
from shoal.core.scaling.specs import as_shown, scaling_warnings
from shoal.core.services.defaults import wanted_replicas
from shoal.core.settings.service import AUTOSCALE, CANARY, DEPENDS_ON, STATEFUL, STRATEGY, check_labels
from shoal.errors import InvalidArgument
from shoal.manager.control.service_plans import promotion_of
from shoal.manager.scaling import scaled_service
from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.containers.spec import Mount
from shoal.model.monitoring import ServiceLoad
from shoal.model.specs import (
    EndpointSpec,
    Limit,
    NetworkAttachmentConfig,
    Placement,
    PortConfig,
    ResourceRequirements,
    Resources,
    ServiceSpec,
    UpdateConfig,
)
from shoal.store.apply import Change
from shoal.store.events import events_of
from tests.doubles.releasing import ReleasingSwarm, container, labelled, scaled, unchanged
from tests.doubles.swarm import job_spec, service_spec

CPU, MEMORY, REQUESTS = (f"{AUTOSCALE.label}.{word}" for word in ("cpu", "memory", "requests"))
ROUTE, IGNORE = "shoal.https", f"{AUTOSCALE.label}.ignore"
DOWN_AFTER = f"{AUTOSCALE.label}.down-after"
BY_CPU = {AUTOSCALE.label: "2-10", CPU: "0.5", DOWN_AFTER: "1m"}
SLEEPS = {AUTOSCALE.label: "0-1", ROUTE: "app.test", DOWN_AFTER: "1m"}
ROLLS_BACK = UpdateConfig(parallelism=1, failure_action="rollback")


def spec_with(labels: dict[str, str], **task: object) -> ServiceSpec:
    return replace(service_spec(**task), labels=labels, update_config=ROLLS_BACK)


class Scaled(ReleasingSwarm):
    def __init__(self, spec: ServiceSpec) -> None:
        super().__init__(3)
        self.id = self.launch(spec)
        self.history: History | None = None
        self.steps: list[str] = []

    @property
    def replicas(self) -> int:
        return wanted_replicas(self.service(self.id))

    def bear(self, seconds: int, unmeasured: int = 0, **load: float) -> Decision:
        for _ in range(seconds // 5):
            self.pass_seconds(5)
            service = self.service(self.id)
            report = ServiceLoad(service_id=self.id, task_count=len(self.running(self.id)) - unmeasured, **load)
            total = total_load(self.id, [report, ServiceLoad(service_id=self.id)])
            decision = decide(
                service, parse_policy(service.spec), self.tasks(self.id), total, self.history, self.now_ns
            )
            self.history = decision.history
            if decision.replicas != self.replicas:
                self.step(decision.replicas, decision.reason)
        return decision

    def step(self, replicas: int, why: str = "") -> None:
        before = self.service(self.id)
        self.apply(Replace(object=scaled_service(self.view, before, replicas, why)))
        change = Change(kind="service", id=self.id, old=before, new=self.service(self.id))
        self.steps += [event.attributes["reason"] for event in events_of([change], 0, 0, "", self.view.service)]
        self.pass_seconds(0)


def test_five_times_the_load_is_met_in_steps_and_given_up_later() -> None:
    swarm = Scaled(spec_with(BY_CPU))
    swarm.bear(30, cpu_cores=1.0)
    assert swarm.steps == []
    swarm.bear(15, cpu_cores=5.0)
    assert (swarm.replicas, len(swarm.running(swarm.id))) == (10, 10)
    assert swarm.steps[0] == "2 to 5: CPU 1.167 per task, target 0.5"
    assert "this is the maximum" in swarm.bear(15, cpu_cores=9.0).reason
    assert "it shrinks when that has lasted for 1m" in swarm.bear(55, cpu_cores=0.1).reason
    assert swarm.replicas == 10
    swarm.bear(30, cpu_cores=0.1)
    assert len(swarm.running(swarm.id)) == 2
    assert len(swarm.view.revisions_of(swarm.id)) == 1


@given(st.floats(0, 6), st.integers(2, 10), st.lists(st.floats(0.97, 1.03), min_size=60, max_size=60))
def test_a_steady_load_ends_at_one_number(cores: float, first: int, noise: list[float]) -> None:
    service, history, numbers = Scaled(spec_with(BY_CPU)).service("s-web"), None, [first]
    for tick, factor in enumerate(noise):
        service = replace(service, scaling=replace(service.scaling, replicas=numbers[-1]))
        load = ServiceLoad(service_id="", task_count=numbers[-1], cpu_cores=cores * factor)
        decision = decide(service, parse_policy(service.spec), (), load, history, tick * 5 * 10**9)
        history = decision.history
        numbers.append(decision.replicas)
    assert numbers in (sorted(numbers), sorted(numbers, reverse=True))
    assert numbers[-1] == 10 or cores * 0.97 / numbers[-1] <= 0.55


def test_one_step_at_most_doubles_or_adds_four_and_the_largest_wish_wins() -> None:
    swarm = Scaled(spec_with({AUTOSCALE.label: "1-50", CPU: "1", MEMORY: "100m", REQUESTS: "10", ROUTE: "app.test"}))
    swarm.bear(20, cpu_cores=2, memory_bytes=3000 << 20, requests=50)
    assert [step.partition(":")[0] for step in swarm.steps] == ["1 to 5", "5 to 10", "10 to 20", "20 to 30"]
    assert "memory 150MiB per task, target 100MiB" in swarm.steps[-1]


def test_tasks_without_measurements_and_a_new_leader_keep_a_service_from_shrinking() -> None:
    swarm = Scaled(spec_with(BY_CPU))
    swarm.step(6)
    assert "6 not measured" in swarm.bear(200, unmeasured=6).reason
    swarm.bear(50)
    swarm.history = None
    swarm.bear(55)
    assert swarm.replicas == 6
    swarm.bear(15)
    assert swarm.replicas == 2


def test_nothing_grows_while_tasks_wait_for_a_node() -> None:
    swarm = Scaled(spec_with(BY_CPU, placement=Placement(max_replicas=1)))
    swarm.step(4)
    assert "tasks are waiting for a node" in swarm.bear(60, cpu_cores=5).reason
    assert swarm.replicas == 4


def test_deployments_and_rollbacks_keep_the_replicas_and_scaling_keeps_the_rollback() -> None:
    swarm = Scaled(spec_with(BY_CPU))
    swarm.step(6)
    view = service_view(swarm.service(swarm.id), None)
    assert view["Spec"]["Mode"] == {"Replicated": {"Replicas": 6}}
    assert service_status(swarm.service(swarm.id), (), frozenset())["DesiredTasks"] == 6
    swarm.send(swarm.id, lambda _: as_shown(swarm.service(swarm.id)))
    assert swarm.service(swarm.id).spec_version == 1
    swarm.send(swarm.id, lambda spec: scaled(1)(container(image="new")(spec)))
    swarm.pass_seconds(60)
    swarm.step(7)
    assert swarm.images(swarm.id) == ["new"] * 7
    swarm.go_back(swarm.id)
    swarm.pass_seconds(60)
    assert swarm.images(swarm.id) == ["busybox"] * 7
    swarm.send(swarm.id, lambda spec: replace(container(image="crashes")(scaled(7)(spec)), labels={}))
    swarm.live(swarm.id, 60, crashing="crashes")
    assert (swarm.update_state(swarm.id), swarm.images(swarm.id)) == ("rollback_completed", ["busybox"] * 7)


@pytest.mark.parametrize(
    "labels", [{CANARY.label: "1"}, {CANARY.label: "100%", STRATEGY.label: "blue-green"}], ids=["canary", "blue-green"]
)
def test_a_waiting_canary_stays_alone_while_the_service_grows(labels: dict[str, str]) -> None:
    swarm = Scaled(spec_with(BY_CPU | labels))
    swarm.send(swarm.id, container(image="new"))
    swarm.pass_seconds(60)
    status, canaries = swarm.service(swarm.id).update_status, swarm.images(swarm.id).count("new")
    swarm.bear(30, cpu_cores=2.5)
    assert "nothing shrinks during an update" in swarm.bear(200).reason
    assert (swarm.replicas, swarm.images(swarm.id).count("new")) == (5, canaries)
    assert swarm.service(swarm.id).update_status == status
    swarm.apply(promotion_of(swarm.service(swarm.id), swarm.now_ns))
    swarm.pass_seconds(120)
    assert (swarm.update_state(swarm.id), swarm.images(swarm.id)) == ("completed", ["new"] * 5)
    swarm.step(6)
    assert swarm.images(swarm.id) == ["new"] * 6


def test_a_service_with_canaries_grows_when_no_update_waits() -> None:
    swarm = Scaled(spec_with(BY_CPU | {CANARY.label: "1"}))
    swarm.step(3)
    assert swarm.images(swarm.id) == ["busybox"] * 3


def test_the_labels_come_and_go_without_a_jump() -> None:
    swarm = Scaled(service_spec(replicas=6))
    swarm.send(swarm.id, labelled(**BY_CPU))
    assert swarm.replicas == 6
    swarm.send(swarm.id, labelled(**{AUTOSCALE.label: "2-4"}))
    assert swarm.service(swarm.id).scaling.reason == "6 to 4: the range is 2-4"
    # as after an automatic rollback to another range
    service = swarm.service(swarm.id)
    swarm.apply(Replace(object=replace(service, scaling=replace(service.scaling, replicas=9))))
    assert swarm.bear(5).replicas == 4
    swarm.send(swarm.id, lambda _: replace(as_shown(swarm.service(swarm.id)), labels={}))
    swarm.send(swarm.id, scaled(3))
    assert swarm.replicas == 3


def test_a_service_sleeps_without_requests_and_wakes_where_it_was() -> None:
    swarm = Scaled(spec_with(SLEEPS))
    swarm.bear(200, has_requests=True)
    node_id = swarm.running(swarm.id)[0].node_id
    swarm.bear(55)
    assert swarm.replicas == 1
    swarm.bear(30)
    assert (swarm.steps, swarm.running(swarm.id)) == (["1 to 0: no request for 1m0s"], [])
    client = swarm.launch(replace(service_spec("client", 1), labels={DEPENDS_ON.label: "web"}))
    assert swarm.running(client)[0].node_id == node_id, "it doesn't wait, and makes that node the fullest"
    swarm.step(1, "a request waits")
    swarm.history = None
    assert swarm.running(swarm.id)[0].node_id == node_id
    swarm.bear(55)
    assert swarm.replicas == 1
    swarm.bear(15)
    assert swarm.replicas == 0


def test_a_release_wakes_a_service_and_is_rolled_back_if_it_fails() -> None:
    swarm = Scaled(spec_with(SLEEPS))
    swarm.bear(70)
    swarm.send(swarm.id, unchanged)
    assert swarm.replicas == 0
    swarm.send(swarm.id, container(image="crashes"))
    swarm.live(swarm.id, 40, crashing="crashes")
    assert (swarm.update_state(swarm.id), swarm.images(swarm.id)) == ("rollback_completed", ["busybox"])


def test_a_submitted_number_and_calls_by_name_get_warnings() -> None:
    swarm = Scaled(spec_with(BY_CPU))
    service = swarm.service(swarm.id)
    assert scaling_warnings(scaled(2)(service.spec), service, service) == []
    assert "has 2 replicas, so 5 is ignored" in scaling_warnings(scaled(5)(service.spec), service, service)[0]
    spec = spec_with(SLEEPS, networks=(NetworkAttachmentConfig(target="n"),))
    assert "don't wake" in scaling_warnings(spec, None, replace(service, spec=spec))[0]
    assert scaling_warnings(spec, None, replace(service, spec=service_spec())) == []


LIMITED = ResourceRequirements(limits=Limit(nano_cpus=10**9, memory_bytes=1 << 30))
VOLUME = container(mounts=(Mount(type="volume", source="data", target="/data"),))


def test_a_share_is_one_of_the_reservation_or_else_of_the_limit() -> None:
    resources = replace(LIMITED, reservations=Resources(nano_cpus=500_000_000))
    spec = spec_with({AUTOSCALE.label: "1-3", CPU: "50%", MEMORY: "50%"}, resources=resources)
    check_scaling(spec)
    assert parse_policy(spec) == ScalingPolicy(minimum=1, maximum=3, cpu_cores=0.25, memory_bytes=1 << 29)
    check_scaling(VOLUME(spec_with(SLEEPS)))
    check_scaling(VOLUME(spec_with(BY_CPU | {STATEFUL.label: "false"})))


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        *(
            (spec_with({AUTOSCALE.label: text}), "is not a range")
            for text in ("5", "3-3", "4-2", "-1-2", "1-999999", "")
        ),
        *((spec_with(BY_CPU | {CPU: text}), "is not a target") for text in ("0", "nan", "inf", "-1", "much", "0%")),
        (spec_with(BY_CPU | {MEMORY: "400"}), "such as 400m"),
        (spec_with(BY_CPU | {REQUESTS: "70%"}), "is not a target, such as 20"),
        (spec_with(BY_CPU | {CPU: "70%"}), "Set --reserve-cpu or --limit-cpu"),
        (spec_with(BY_CPU | {CPU: "95%"}, resources=LIMITED), "limit keeps it from exceeding"),
        (spec_with(BY_CPU | {MEMORY: "2g"}, resources=LIMITED), "limit keeps it from exceeding"),
        (spec_with(BY_CPU | {DOWN_AFTER: "1s"}), "not a duration from 10s"),
        (spec_with(BY_CPU | {DOWN_AFTER: "soon"}), "not a duration from 10s"),
        (spec_with({AUTOSCALE.label: "1-3"}), "a range needs a target"),
        (spec_with({CPU: "1"}), "needs shoal.autoscale"),
        (spec_with(BY_CPU | {REQUESTS: "5"}), "only requests to a route are counted"),
        (spec_with({AUTOSCALE.label: "0-1"}), "only requests to a route wake"),
        (replace(spec_with(SLEEPS), endpoint_spec=EndpointSpec(ports=(PortConfig(target_port=80),))), "published"),
        (spec_with(SLEEPS | {"shoal.backup.command": "dump"}), "needs a task that runs"),
        (spec_with(SLEEPS | {"shoal.https.wait": "0s"}), "a request must wait"),
        (spec_with(BY_CPU | {IGNORE: "/up"}), "only requests to a route are counted"),
        *((spec_with(SLEEPS | {IGNORE: text}), "not a list of up to") for text in ("", "up", "/a b", "/a,", "/a\n;x")),
        (spec_with(BY_CPU, replicas=None), "only replicated services"),
        (replace(job_spec(1), labels=BY_CPU), "only replicated services"),
        (spec_with(BY_CPU | {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@daily"}), "no schedule"),
        (VOLUME(spec_with(BY_CPU)), "data of its own"),
        (spec_with(BY_CPU | {STATEFUL.label: "true"}), "data of its own"),
    ],
)
def test_what_could_never_work_is_refused(spec: ServiceSpec, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        check_labels(spec.labels) or check_scaling(spec)
