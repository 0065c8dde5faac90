"""Undos and rollbacks leave a stack whose services fit together, or say what doesn't."""

import json
from pathlib import Path

import pytest

from tests.sim.decisions.project import DATA, DATABASE, answers, deploy, outcomes, releases_of, service, site
from tests.sim.decisions.test_deployments import alarms, verdict
from tests.sim.verdicts.test_together import SOON, on, published

TWENTY_SECONDS = {"update_config": {"monitor": "20s"}}


def late_crasher(release):
    return service(release, "crash:15", deploy=TWENTY_SECONDS)


def test_a_rollback_after_maintenance_does_not_switch_the_site_off(swarm):
    deploy(swarm, web=site(1))
    swarm.shoal("service scale shop_web=0")
    deploy(swarm, web=site(2))
    printed = swarm.shoal("rollback", fails=None)
    assert answers(swarm) == [1] or "is live" not in printed, verdict(printed)


def test_a_rollback_to_a_number_gives_that_release_or_names_the_hotfix(swarm):
    deploy(swarm, web=site(1))
    swarm.shoal("service update --env-add RELEASE=7 shop_web")
    deploy(swarm, "--accept-losses", web=site(2))
    printed = swarm.shoal("rollback --to 1", fails=None)
    assert answers(swarm) == [1] or "hotfix" in printed, (answers(swarm), verdict(printed))


def test_a_rollback_whose_site_crashes_before_the_verdict_is_not_live(swarm):
    deploy(swarm, web=site(1, "crash:8"), worker=service(1, deploy={"rollback_config": {"monitor": "25s"}}))
    deploy(swarm, web=site(2), worker=service(2))
    swarm.journal.clear()
    printed = swarm.shoal("rollback", fails=None)
    restarts = swarm.journal.count("+shop_web.1") - 1
    assert not restarts or "is live" not in printed or "crashed" in printed, (restarts, verdict(printed))


@pytest.mark.parametrize("entrance", ["route", "port"])
def test_a_site_gets_its_entrance_back_from_a_failed_proxy(swarm, entrance):
    front = site if entrance == "route" else published
    deploy(swarm, "--accept-losses", app=front(1, **DATABASE))
    app = service(2, variables=["PORT=80", "LISTENS_IN=0.1"], **DATABASE)
    printed = deploy(swarm, app=app, proxy=front(2, "crash:1"), fails=True)
    assert "keeps the new release" in printed
    assert "half changed" not in str(alarms(swarm))
    swarm.pass_seconds(30)
    (port,) = swarm.hosts["h1"].kernel.ingress.ports or [None]
    assert answers(swarm) == [2] if entrance == "route" else port.backends
    assert releases_of(swarm, "app") == [2]
    swarm.shoal("rollback --to 1 --accept-losses")
    ports = [port for found in swarm.get("/services") for port in found["Endpoint"].get("Ports") or ()]
    assert answers(swarm) if entrance == "route" else ports, (verdict(printed), alarms(swarm))


@pytest.mark.parametrize("front", [site, published])
def test_a_site_that_has_only_given_up_its_entrance_gets_it_back(swarm, front):
    app = front(1, **DATA)
    deploy(swarm, app=app)
    before = swarm.get("/services/shop_app")
    behind_proxy = {key: value for key, value in app.items() if key not in ("deploy", "ports")}
    deploy(swarm, app=behind_proxy, proxy=front(2, "crash:1"), fails=True)
    assert outcomes(swarm) == ["live", "undone"]
    assert swarm.get("/services/shop_app")["Endpoint"].get("Ports") == before["Endpoint"].get("Ports")
    assert (answers(swarm) if front is site else releases_of(swarm, "app")) == [1]


def test_status_fails_after_the_undo_of_a_new_service(swarm):
    deploy(swarm, web=site(1))
    deploy(swarm, web=site(1), worker=service(2, "crash:1"), fails=True)
    swarm.pass_seconds(30)
    assert outcomes(swarm) == ["live", "undone"]
    assert alarms(swarm)


def test_an_undo_leaves_a_kept_site_the_new_service_that_it_needs(swarm):
    deploy(swarm, web=site(1, **DATA), worker=service(1))
    web = site(2, **DATA, depends_on=["redis"])
    printed = deploy(swarm, web=web, redis=service(1), worker=late_crasher(2), fails=True)
    swarm.pass_seconds(10)
    assert answers(swarm) == [1] or releases_of(swarm, "redis") == [1], verdict(printed)


def test_an_undo_does_not_recreate_a_database_beside_its_renamed_self(swarm):
    deploy(swarm, db=service(1, **DATA, deploy={"labels": SOON}), worker=service(1))
    printed = deploy(swarm, "--prune", pg=service(2, **DATA), worker=late_crasher(2), fails=True)
    names = {found["Spec"]["Name"] for found in swarm.get("/services")}
    assert not {"shop_db", "shop_pg"} <= names, verdict(printed)


def test_a_rollback_after_the_failed_rename_of_a_site_with_data_works_or_gives_the_command(swarm):
    deploy(swarm, web=site(1, **DATA), worker=service(1))
    deploy(swarm, "--prune", app=site(2, **DATA), worker=late_crasher(2), fails=True)
    printed = swarm.shoal("rollback", fails=None)
    assert answers(swarm) == [1] or "--to 1" in printed, printed


@pytest.mark.parametrize("command", ["deploy --resolve-image never", "rollback"])
def test_a_member_whose_host_was_down_does_not_hold_up_the_verdict(swarm, command):
    def write_project(release):
        settings = {
            "replicas": 3,
            "labels": {"shoal.quorum": "true", "shoal.ready": "ready"} | SOON,
            "placement": {"constraints": ["node.role==worker"]},
        }
        services = {"web": site(release, deploy=on("h1")), "db": service(release, **DATA, deploy=settings)}
        volumes = {"data": {"name": "data-{{.Task.Slot}}"}}
        Path("compose.yaml").write_text(json.dumps({"name": "shop", "services": services, "volumes": volumes}))

    for release in (1, 2):
        write_project(release)
        swarm.shoal("deploy --resolve-image never")
    swarm.hosts["h2"].power_off()
    swarm.pass_seconds(90)
    write_project(3)
    assert "has no verdict" not in verdict(swarm.shoal(f"{command} --timeout 120s", fails=None))


def test_an_undo_names_a_stopped_worker_and_a_rollback_starts_it(swarm):
    deploy(swarm, worker=service(1, deploy={"update_config": {"monitor": "1s"}}))
    swarm.shoal("stop worker")
    printed = deploy(swarm, worker=service(2, "crash:0.1", deploy={"update_config": {"monitor": "1s"}}), fails=True)
    assert ("`shoal start shop_worker`" in printed, "production loses" in printed) == (True, False)
    deploy(swarm, worker=service(3))
    swarm.shoal("rollback")
    assert releases_of(swarm, "worker") == [1]
