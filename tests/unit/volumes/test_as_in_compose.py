"""The services of `shoal stack deploy` behave as under Compose: proxies, health checks and anonymous volumes."""

from __future__ import annotations

import pytest

from shoal.core.containers.health import after_early_result, after_result, check_of, early_timeout_ns
from shoal.core.data.backups.rehearsals import needed_service
from shoal.core.data.backups.subjects import subjects
from shoal.core.one_off import next_release_spec, origin_in_stack
from shoal.core.orchestrate.trial import judge
from shoal.core.routes.preview import preview_routers
from shoal.core.routes.settings import settings_of
from shoal.core.status.hidden_sites import hidden_site_findings, proxy_advice
from shoal.core.status.survey import survey
from shoal.core.tasks.as_in_compose import for_its_node, start_patience_ns, trusts_early_check
from shoal.core.tasks.container_config import container_config
from shoal.core.tasks.waits import new_wait, wait_message
from shoal.errors import InvalidArgument, NotFound
from shoal.lib.units import SECOND_NS
from shoal.model.actions import PatchTask
from shoal.model.base import replace
from shoal.model.containers.container import Health, HealthResult, HealthStatus
from shoal.model.containers.spec import HealthConfig, Mount
from shoal.model.objects import ContainerStatus, NodeDescription, Service, TaskStatus
from shoal.model.requests import RunRequest
from shoal.model.specs import EndpointSpec, PortConfig, UpdateConfig
from shoal.model.states import Availability, NodeState, TaskState, Verdict
from shoal.model.status.waits import WaitKind
from tests.doubles.releasing import container
from tests.doubles.swarm import service_spec
from tests.unit.compose.files import service
from tests.unit.volumes.swarm import DataSwarm, spec_of
from tests.unit.volumes.test_one_copy import DATA, deployed, drain
from tests.unit.volumes.test_records import BACKED_UP

SOCKET = "/var/run/docker.sock"
ROUTER = {"traefik.enable": "true", "traefik.http.routers.a.rule": "Host(`a.test`)"}
SITE = container(labels=ROUTER)(service_spec("site", 2))


def report(swarm, task, **changes):
    swarm.apply(PatchTask(id=task.id, status=replace(task.status, **changes)))
    return swarm.tables.tasks.rows[task.id]


def as_sent(swarm):
    return for_its_node(swarm.view, replace(swarm.running("s-db")[0], status=TaskStatus()))


@pytest.mark.parametrize("site", [SITE, container(env=("VIRTUAL_HOST=a.test",))(service_spec("site", 2))])
@pytest.mark.parametrize("volumes", [(), (DATA,)])
def test_sites_stay_with_their_proxy_through_a_release_and_a_drain(site, volumes) -> None:
    swarm = deployed(spec_of("traefik", SOCKET, *volumes), site, service_spec("other", 3))
    swarm.set_image("s-site", "next")
    swarm.pass_seconds(60)
    assert swarm.places("site") == swarm.places("traefik") * 2 == ["n1"] * 2
    assert len(set(swarm.places("other"))) == 3
    swarm.set_availability("n1", Availability.DRAIN)
    swarm.pass_seconds(900)
    assert swarm.places("site") == swarm.places("traefik") * 2
    drain(swarm)
    swarm.pass_seconds(60)
    assert swarm.places("site") == swarm.places("traefik") * 2
    assert swarm.places("traefik") in (["n2"], ["n3"])
    assert not list(hidden_site_findings(swarm.view))


def test_without_data_a_proxy_and_its_sites_survive_their_node_together() -> None:
    swarm = deployed(spec_of("traefik", SOCKET), SITE)
    swarm.set_state("n1", NodeState.DOWN)
    swarm.pass_seconds(120)
    assert len({task.node_id for name in ("s-site", "s-traefik") for task in swarm.wanted(name)} - {"n1"}) == 1


def test_a_site_that_its_proxy_cannot_see_is_reported() -> None:
    labels = {"com.docker.stack.namespace": "by-docker"}
    swarm = DataSwarm(*(replace(each, labels=labels) for each in (spec_of("traefik", SOCKET), SITE)))
    assert "traefik on n1 can't find service site on n2, n3" in next(hidden_site_findings(swarm.view)).text
    assert not list(proxy_advice(swarm.view, [SITE]))


@pytest.mark.parametrize(
    ("other", "text"),
    [
        (spec_of("traefik", SOCKET), "is kept on the node"),
        (spec_of("traefik", SOCKET, replicas=None), "only the tasks on its own node"),
        (container(args=("--providers.swarm",))(spec_of("traefik", SOCKET)), "no service reads"),
        (spec_of("watchtower", SOCKET), "no service reads"),
    ],
)
def test_a_deployment_says_what_becomes_of_a_site(other, text) -> None:
    hidden = container(labels={"traefik.enable": "false"})(service_spec("db"))
    *of_socket, advice = proxy_advice(DataSwarm().view, [other, SITE, hidden])
    assert text in advice.text
    assert all("only those of one node" in each.text for each in of_socket)


def test_the_labels_of_containers_become_routes_only_on_request() -> None:
    own = replace(service_spec("own"), labels={"traefik.enable": "false"})
    _, row = preview_routers([own, SITE], settings_of(None))
    assert (row.address, "shoal.https.traefik: true" in row.note) == ("https://a.test", True)
    assert "traefik.enable" not in service("labels: [traefik.enable=true]")["Labels"]
    assert (
        "traefik.enable"
        in service("labels: [traefik.enable=true]\ndeploy: {labels: [shoal.https.traefik=true]}")["Labels"]
    )


def test_early_checks_neither_fail_nor_delay_a_regular_one() -> None:
    check = check_of(HealthConfig(test=("CMD", "true"), retries=2))
    assert [early_timeout_ns(check, 0, left, 2) / SECOND_NS for left in (60, 10, 2.5)] == [30, 8, 0]
    assert not early_timeout_ns(replace(check, start_period_ns=1), 0, 60, 2)
    good, bad = (HealthResult(started_at_ns=0, ended_at_ns=0, exit_code=code, output="") for code in (0, 1))
    assert after_early_result(Health(), bad) == Health()
    early = after_early_result(after_result(check, Health(), bad, 0), good)
    assert (early.status, early.is_provisional) == (HealthStatus.HEALTHY, True)
    assert after_result(check, early, bad, 0).status == HealthStatus.UNHEALTHY
    assert not after_result(check, early, good, 0).is_provisional


def test_monitoring_begins_with_the_first_regular_check() -> None:
    swarm = DataSwarm(spec := service_spec("db"))

    def verdict(task):
        return judge(task, Service(id=task.service_id, spec=spec), swarm.node("n1"), 5 * SECOND_NS, swarm.now_ns)

    task = report(swarm, swarm.running("s-db")[0], is_provisional=True)
    swarm.pass_seconds(25)
    crashed = replace(task, status=replace(task.status, state=TaskState.FAILED, applied_at_ns=swarm.now_ns))
    assert (verdict(task), verdict(crashed)) == (Verdict.PENDING, Verdict.FAILED)
    task = report(swarm, task, is_provisional=False)
    assert verdict(task) == Verdict.MONITORED
    swarm.pass_seconds(6)
    assert verdict(task) == Verdict.PASSED


def test_only_a_file_for_compose_gets_patience() -> None:
    spec = service_spec("db")
    task = as_sent(deployed(spec))
    assert start_patience_ns(task, spec) == 600 * SECOND_NS
    assert not start_patience_ns(as_sent(DataSwarm(spec)), spec)
    assert not start_patience_ns(task, replace(spec, update_config=UpdateConfig()))
    assert not start_patience_ns(task, container(healthcheck=HealthConfig(start_period=1))(spec))


@pytest.mark.parametrize(("labels", "severity"), [({}, "failure"), ({"shoal.preview": "true"}, "risk")])
def test_a_task_that_docker_would_have_killed_is_reported_at_once(labels, severity) -> None:
    swarm = deployed(replace(service_spec("db"), labels=labels))
    swarm.set_image("s-db", "next")
    starting = next(tasks[0] for _ in swarm.rounds() if (tasks := swarm.tasks("s-db", TaskState.STARTING)))
    wait = new_wait(WaitKind.HEALTH, "db", limit="10m")
    report(swarm, starting, err=wait_message(wait), wait=wait)
    found = {each.kind: each for each in survey(swarm.view, swarm.now_ns) if "health check" in each.text}
    assert [(each.severity, each.patience_ns) for each in found.values()] == [(severity, 0)] * 2
    assert not found["update"].may_pass


@pytest.mark.parametrize(
    ("change", "is_kept"),
    [
        (container(env=("A=1",)), True),
        (container(image="next"), True),
        (container(mounts=(Mount(type="tmpfs", target="/data/"),)), False),
    ],
)
def test_an_anonymous_volume_lasts_until_another_mount_takes_its_place(change, is_kept) -> None:
    swarm = deployed(service_spec("db"))
    report(swarm, swarm.running("s-db")[0], anonymous_volumes={"/data": "abc"}, container=ContainerStatus())
    swarm.create(spec_of("load", labels={"home": "n1"}))
    swarm.settle()
    swarm.update("s-db", change)
    swarm.pass_seconds(60)
    assert as_sent(swarm).inherited_volumes == ({"/data": "abc"} if is_kept else {})


@pytest.mark.parametrize(("address", "count"), [("all", 1), ("10.0.0.1:5432", 0)])
def test_a_public_database_is_a_risk(address, count) -> None:
    ports = EndpointSpec(ports=(PortConfig(target_port=5432, published_port=5432),))
    swarm = DataSwarm(replace(spec_of(labels={"port-addresses": address}), endpoint_spec=ports))
    assert [each.severity for each in survey(swarm.view, swarm.now_ns) if each.kind == "exposed"] == ["risk"] * count


@pytest.mark.parametrize(
    ("labels", "needed"), [({}, "db"), ({"backup.check": "health"}, ""), ({"backup.command": "dump"}, "")]
)
def test_a_rehearsal_does_not_start_an_application_without_its_database(labels, needed) -> None:
    swarm = deployed(service_spec("db"), spec_of("app", DATA, labels=BACKED_UP | {"depends-on": "db"} | labels))
    assert needed_service(swarm.view, next(subjects(swarm.view))) == needed


def test_a_command_of_the_next_release_runs_beside_the_data() -> None:
    swarm = deployed(spec_of("db", DATA), home_id="n2")

    def run(name, *words, stack="shop"):
        spec = container(image="next", args=("own",))(spec_of(name, DATA))
        request = RunRequest(args=words, with_volumes=True)
        template = next_release_spec(swarm.view, origin_in_stack(swarm.view, stack, spec, "id"), spec, request, "id")[
            0
        ].task_template
        return template.container_spec.image, *template.container_spec.args, *template.placement.constraints

    assert run("db", "migrate") == ("next", "migrate", "node.id==n2")
    assert run("tool") == ("next", "own", "node.id==n2")
    with pytest.raises(InvalidArgument, match="twice on the same data"):
        run("db")
    with pytest.raises(NotFound):
        run("db", stack="other")


def test_a_dependent_does_not_meet_the_temporary_server_of_a_new_database() -> None:
    swarm = deployed(spec := spec_of("db", DATA))
    assert not trusts_early_check(as_sent(swarm), spec, writes_data=True)
    task = report(swarm, swarm.running("s-db")[0], is_provisional=True)
    deployed(replace(service_spec("app"), labels={"shoal.depends-on": "db"}), swarm=swarm)
    assert not swarm.places("app")
    report(swarm, task, is_provisional=False)
    swarm.set_image("s-db", "next")
    swarm.pass_seconds(60)
    assert swarm.places("app")
    assert trusts_early_check(as_sent(swarm), spec, writes_data=True)


@pytest.mark.parametrize(
    ("spec", "follows_compose", "name"), [(SITE, True, "site"), (SITE, False, None), (service_spec("db"), True, None)]
)
def test_traefik_knows_the_tasks_of_a_site_as_replicas(spec, follows_compose, name) -> None:
    swarm = deployed(spec)
    task = replace(swarm.running(f"s-{spec.name}")[0], follows_compose=follows_compose)
    config = container_config(task, swarm.view.revision_of(task), "n1", NodeDescription())
    assert config.labels.get("com.docker.compose.service") == name
