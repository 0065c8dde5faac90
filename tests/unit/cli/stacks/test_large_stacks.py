"""The dry run grows with the stack and no faster, and leaves the event loop to others."""

import cProfile
import json
import pkgutil
import threading
from unittest import mock

import pytest

from shoal.client.connection import Client
from shoal.core.placement.nodes import survey
from shoal.core.schedule.data_placement import DataPlacement
from shoal.core.settings.setting import Setting
from shoal.core.status.survey import survey as survey_findings
from shoal.manager.control.dry_run import obstacles
from shoal.manager.deployments.release import Sending, plan_dry_run
from shoal.model.objects import Task
from shoal.model.records import RecordKind
from shoal.model.releases import ReleaseRequest
from shoal.model.requests import StackCheckRequest
from shoal.store import view as views


def stack_of(count, is_routed):
    def service(place):
        labels = {"shoal.backup.repository": "backups"}
        if is_routed:
            labels |= {"shoal.https": f"s{place}.localhost", "shoal.https.port": "80"}
        deploy = {"labels": labels, "placement": {"constraints": ["node.labels.absent==1"]}}
        return {"image": "good", "volumes": [f"v{place}:/data"], "deploy": deploy}

    places = range(count)
    return json.dumps({"services": {f"s{n}": service(n) for n in places}, "volumes": {f"v{n}": {} for n in places}})


def deploy(swarm, count, is_routed=True):
    (secret := swarm.directory / "secret").write_text("RESTIC_REPOSITORY=/backups\nRESTIC_PASSWORD=phrase\n")
    swarm.shoal("secret", "create", "backups", str(secret))
    assert swarm.stack("deploy", stack_of(count, is_routed), "--resolve-image", "never", "--detach").code == 0
    swarm.pass_seconds(1)


def calls_of(work, *arguments):
    with cProfile.Profile() as profile:
        work(*arguments)
    return sum(each.callcount for each in profile.getstats())


def test_ten_times_the_services_take_ten_times_the_calls(swarm):
    def count(services):
        deploy(swarm, services)
        view, now_ns = swarm.view, swarm.now_ns
        specs = tuple(each.spec for each in view.services())
        return [
            calls_of(obstacles._judge, view, StackCheckRequest(services=specs), {}, "", now_ns),
            calls_of(obstacles._judge_changes, view, StackCheckRequest(services=specs), {}),
            calls_of(plan_dry_run, view, Sending("shop", ReleaseRequest(services=specs), ""), swarm.daemon.ids, now_ns),
            calls_of(DataPlacement(view, survey(view.nodes(), view, now_ns), now_ns).decide, view.all(Task)),
        ]

    growth = [many / few for few, many in zip(count(5), count(50), strict=True)]
    assert max(growth) < 11, growth


@pytest.mark.parametrize(("owner", "method", "max_growth"), [(Setting, "of", 10), (RecordKind, "all", 1)])
def test_the_status_does_not_read_all_labels_or_records_for_each_failing_service(swarm, owner, method, max_growth):
    def reads(services):
        deploy(swarm, services, is_routed=False)
        with mock.patch.object(owner, method, autospec=True, side_effect=getattr(owner, method)) as read:
            found = survey_findings(swarm.view, swarm.now_ns)
        assert [finding.kind for finding in found].count("replicas") == services
        return read.call_count

    few, many = reads(4), reads(40)
    assert 0 < many <= max_growth * few


@pytest.mark.parametrize(
    ("step", "words"),
    [
        ("shoal.manager.control.dry_run.obstacles.plan_fit", "stack plan -c compose.yaml --resolve-image never shop"),
        ("shoal.manager.deployments.release.StagedEntry", "stack plan -c compose.yaml --resolve-image never shop"),
        ("shoal.manager.deployments.restoring.Stage", "stack rollback --detach shop"),
        ("shoal.manager.control.payloads.plan_payload_update", "secret update backups secret"),
        ("shoal.api.findings.survey_store", "status"),
    ],
)
def test_the_daemon_answers_in_the_middle_of_a_long_request(swarm, monkeypatch, step, words):
    deploy(swarm, 1)
    deploy(swarm, 2)
    real, answered = pkgutil.resolve_name(step), threading.Event()

    def ask_first(*arguments):
        if Client(f"unix://{swarm.socket}").request("GET", "/_ping", timeout_seconds=10).status == 200:
            answered.set()
        return real(*arguments)

    monkeypatch.setattr(step, ask_first)
    monkeypatch.setattr(views, "FEW_SERVICES", 1)
    monkeypatch.setattr("shoal.manager.control.payloads.FEW_SERVICES", 1)
    monkeypatch.chdir(swarm.directory)
    swarm.shoal(*words.split())
    assert answered.is_set()


def test_a_copy_of_the_store_stays_as_it_was(swarm):
    deploy(swarm, 1)
    copy = swarm.view.copy()
    assert swarm.shoal("service", "rm", "shop_s0").code == 0
    assert not swarm.view.services_of_host("s0.localhost")
    assert copy.services_of_host("s0.localhost") == (copy.service_named("shop_s0"),)


def test_a_plan_may_be_larger_than_other_requests(swarm):
    names = [f"c{number}" for number in range(12)]
    for name in names:
        (swarm.directory / name).write_text(name * 150_000)
    configs = {name: {"file": name} for name in names}
    file = json.dumps({"services": {"web": {"image": "good", "configs": names}}, "configs": configs})
    assert swarm.stack("deploy", file, "--resolve-image", "never", "--detach").code == 0
    swarm.pass_seconds(1)
    assert "0 to create, 0 to update" in swarm.stack("plan", file, "--resolve-image", "never").out


def test_the_fit_has_the_refusals_of_the_same_check(swarm):
    def spec(name, **more):
        template = {"ContainerSpec": {"Image": "good"}}
        return {"Name": name, "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": 2}}, **more}

    port = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
    body = {"Services": [spec("one", EndpointSpec=port), spec("two", EndpointSpec=port), spec("no name")]}
    one, two, invalid = Client(f"unix://{swarm.socket}").post("/shoal/services/fit", body)
    assert (one["Wanted"], one["Placed"], one["Refusal"]) == (2, 2, "")
    assert "already published by service one" in two["Refusal"]
    assert "name" in invalid["Refusal"]
