"""The leader carries a deployment through, and `shoal deploy` tells the whole truth about it."""

import json
import re
import subprocess
from pathlib import Path

import pytest

from shoal.cli.services.sending import ResolvedImage
from shoal.client.connection import Client
from tests.doubles.lookups import RESOLVE_IMAGES, for_each_image
from tests.sim.decisions.project import DATA, answers, at_request, deploy, outcomes, releases_of, service, site, write

MIGRATED = {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}


def migration(release, flaw=""):
    return service(release, flaw, ["EXITS=yes"], restart="no")


def alarms(swarm):
    return [each.text for each in swarm.findings() if each.needs_person]


def verdict(printed):
    return printed.splitlines()[-1]


def fail_with(error):
    def fail():
        raise error

    return fail


def test_a_good_day(swarm):
    write(web=site(1), worker=service(1))
    for words in ("init -q", "add .", "-c user.name=a -c user.email=a@b commit -qm Basket"):
        subprocess.run(["git", *words.split()], check=True)
    assert '"Basket")' in swarm.shoal("deploy --resolve-image never")
    printed = deploy(swarm, web=site(2), worker=service(2))
    assert re.fullmatch(r"Deployment 2 is live after \d+ s: https://shop.localhost", verdict(printed))
    assert len(set(printed.splitlines())) == len(printed.splitlines())
    assert [each["Uncommitted"] for each in swarm.get("/shoal/stacks/shop/deployments")] == [True, False]
    swarm.journal.clear()
    assert "Nothing has changed. Deployment 2 is live" in deploy(swarm, web=site(2), worker=service(2))
    assert (swarm.journal, outcomes(swarm)) == ([], ["live", "live"])


@pytest.mark.parametrize("culprit", ["web", "worker", "new"])
def test_one_failure_undoes_all_and_a_rollback_ends_the_alarm(swarm, culprit):
    deploy(swarm, web=site(1), worker=service(1), old=service(1))
    flaws = dict.fromkeys(("web", "worker", "new"), "") | {culprit: "crash:2"}
    services = {name: (site if name == "web" else service)(2, flaw) for name, flaw in flaws.items()}
    printed = deploy(swarm, "--prune", fails=True, **services)
    assert printed.count("exited with 1") <= 1 + 2 * (culprit == "new")
    assert verdict(printed).endswith("Deployment 1 still serves https://shop.localhost")
    assert [answers(swarm), *(releases_of(swarm, name) for name in ("worker", "old", "new"))] == [[1], [1], [1], []]
    (alarm,) = alarms(swarm)
    assert f"shop_{culprit}" in alarm
    swarm.journal.clear()
    swarm.shoal("rollback")
    assert (alarms(swarm), swarm.journal, outcomes(swarm)) == ([], [], ["live", "undone"])


def test_a_database_is_not_downgraded_and_a_migration_not_undone(swarm):
    deploy(swarm, db=service(1, **DATA, image="postgres"), migrate=migration(1), web=site(1, **MIGRATED))
    slow = {"deploy": {"update_config": {"monitor": "20s"}}}
    bad = site(2, "crash:0.5", **MIGRATED)
    printed = deploy(swarm, db=service(2, **DATA, **slow, image="postgres"), migrate=migration(2), web=bad, fails=True)
    assert "except for migrate, db" in verdict(printed)
    assert verdict(swarm.shoal("rollback", fails=True)).endswith("db. `shoal rollback --to 1 shop` returns that too.")
    assert (answers(swarm), releases_of(swarm, "db"), swarm.journal.count("+shop_migrate.1")) == ([1], [2], 2)
    swarm.shoal("rollback --to 1")
    assert releases_of(swarm, "db") == [1]


def test_a_database_whose_update_fails_returns(swarm):
    deploy(swarm, db=service(1, **DATA), web=site(1))
    deploy(swarm, db=service(2, "crash:4", **DATA), web=site(2, "crash:0.5"), fails=True)
    assert (answers(swarm), releases_of(swarm, "db")) == ([1], [1])


@pytest.mark.parametrize("mode", ["replicated", "replicated-job"])
def test_a_failed_migration_leaves_the_site_as_it_was(swarm, mode):
    mode = {"deploy": {"mode": mode}}
    deploy(swarm, migrate=migration(1) | mode, web=site(1, **MIGRATED))
    swarm.journal.clear()
    printed = deploy(swarm, migrate=migration(2, "crash:1") | mode, web=site(2, **MIGRATED), fails=True)
    assert "except for migrate. Deployment 1 still serves" in verdict(printed)
    assert "shop_web.1" not in str(swarm.journal)
    assert alarms(swarm)
    swarm.shoal("rollback")
    assert not alarms(swarm)
    deploy(swarm, migrate=migration(3) | mode, web=site(3, **MIGRATED))
    assert answers(swarm) == [3]


def test_it_is_undone_after_ctrl_c_and_a_change_of_leader(swarm):
    swarm.promote("h2", "h3")
    deploy(swarm, web=site(1), worker=service(1))
    with at_request("GET .*/deployments/2", fail_with(KeyboardInterrupt)):
        assert "carries it through" in deploy(swarm, web=site(2), worker=service(2, "crash:3"), fails=True)
    swarm.change_leader()
    swarm.until(lambda: outcomes(swarm) == ["live", "undone"])
    assert (answers(swarm), releases_of(swarm, "worker")) == ([1], [1])


def test_the_second_deployment_waits_but_not_for_a_dead_laptop(swarm):
    deploy(swarm, web=site(1))
    Client().post("/shoal/stacks/shop/turn", {"ClientID": "dead", "Author": "ann@laptop", "SendsRelease": True})
    assert "ann@laptop is still deploying" in deploy(swarm, "--timeout 5s", web=site(2), fails=True)
    assert "Waiting for the deployment of shop by ann@laptop" in deploy(swarm, web=site(2))
    late = Client().request("POST", "/shoal/stacks/shop/release", {"ClientID": "dead", "After": 1})
    assert late.status == 409


def test_a_fix_takes_over_from_a_deployment_that_hangs_and_is_undone_with_it(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    assert "no verdict" in deploy(swarm, "--timeout 8s", web=site(2, "deaf"), worker=service(2), fails=True)
    assert "Deployment 1 still serves" in deploy(swarm, web=site(3, "crash:1"), worker=service(2), fails=True)
    assert (answers(swarm), releases_of(swarm, "worker")) == ([1], [1])


def test_a_rollback_skips_what_was_never_live_and_tries_it_if_asked(swarm):
    for release, flaw in ((1, ""), (2, "crash:3"), (3, "")):
        write(worker=service(release, flaw, deploy={"replicas": 3, "update_config": {"failure_action": "pause"}}))
        swarm.shoal("stack deploy --wait --resolve-image never", fails=bool(flaw))
    swarm.shoal("rollback")
    assert releases_of(swarm, "worker") == [1, 1, 1]
    assert "gets a trial first" in swarm.shoal("rollback --to 2", fails=True)
    swarm.pass_seconds(10)
    assert releases_of(swarm, "worker").count(1) == 2
    assert outcomes(swarm) == ["live", "failed", "undone", "undone", "failed"]


def test_a_service_rollback_tries_a_release_that_never_passed(swarm):
    swarm.start("shop_worker", "-e RELEASE=1", replicas=3)
    swarm.shoal("service update --env-add RELEASE=2 --env-add FLAW=crash:4 shop_worker", fails=True)
    swarm.shoal("service update --env-add RELEASE=3 --env-rm FLAW shop_worker")
    swarm.shoal("service rollback --to 2 shop_worker", fails=True)
    assert releases_of(swarm, "worker").count(3) == 2


def test_a_service_that_never_worked_keeps_no_fix_of_the_others_out(swarm):
    assert "nothing was undone" in deploy(swarm, web=site(1), worker=service(1, "crash:1"), fails=True)
    assert "nothing was undone" in deploy(swarm, web=site(2), worker=service(1, "crash:1"), fails=True)
    assert "no earlier deployment was live" in swarm.shoal("rollback", fails=True)
    assert "worker is down" in deploy(swarm, web=site(3, "crash:1"), worker=service(3, image="missing"), fails=True)
    assert answers(swarm) == [2]


def test_a_failed_deployment_becomes_live_once_it_has_its_node(swarm):
    waiting = {"placement": {"constraints": ["node.labels.a==b"]}, "labels": {"shoal.update.progress-deadline": "9s"}}
    assert "no suitable node" in deploy(swarm, worker=service(1, deploy=waiting), fails=True)
    swarm.shoal("node update --label-add a=b h2")
    swarm.until(lambda: outcomes(swarm) == ["live"], 10)


def test_a_dead_host_fails_no_deployment_but_a_dead_database_is_named(swarm):
    db = service(1, **DATA, deploy={"placement": {"constraints": ["node.hostname==h2"]}})
    deploy(swarm, db=db, web=site(1, deploy={"mode": "global"}))
    swarm.hosts["h2"].power_off()
    swarm.pass_seconds(20)
    printed = deploy(swarm, db=db, web=site(2, deploy={"mode": "global"}), fails=True)
    assert verdict(printed).startswith("Deployment 2 is in place, but db is down: waits for node h2")
    assert answers(swarm) == [2, 2, 2]


def test_a_way_back_that_fails_is_reported(swarm):
    deploy(swarm, worker=service(1, deploy={"labels": {"shoal.ready": "old", "shoal.update.progress-deadline": "9s"}}))
    for host in swarm.hosts.values():
        host.failing.add("old")
    assert "the earlier release fails too" in verdict(deploy(swarm, worker=service(2, "crash:1"), fails=True))
    assert "half changed" in str(alarms(swarm))


def test_a_change_by_hand_during_a_deployment_stays(swarm):
    schedule = {"replicas": 0, "labels": {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "0 0 1 1 *"}}
    deploy(swarm, web=site(1), a=service(1), b=service(1), job=service(1, restart="no", deploy=schedule))
    job = service(2, restart="no", deploy=schedule)
    deploy(swarm, "--timeout 1s", web=site(2, "crash:4"), a=service(2), b=service(2), job=job, fails=True)
    swarm.shoal("service update -d --env-add RELEASE=7 a")
    swarm.shoal("service rm shop_b")
    swarm.until(lambda: outcomes(swarm) == ["live", "failed"])
    assert (releases_of(swarm, "a"), releases_of(swarm, "b")) == ([7], [])
    assert "RELEASE=1" in json.dumps(swarm.get("/services/shop_job")["Spec"])


def test_a_canary_is_live_only_after_its_promotion(swarm):
    canary = {"replicas": 2, "labels": {"shoal.update.canary": "1"}}
    deploy(swarm, worker=service(1, deploy=canary))
    assert "awaits its promotion" in verdict(deploy(swarm, worker=service(2, deploy=canary)))
    assert outcomes(swarm) == ["live", "running"]
    swarm.shoal("service promote worker")
    swarm.until(lambda: outcomes(swarm) == ["live", "live"])


def test_the_open_port_is_named_within_seconds(swarm):
    assert "(it listens on 80)" in deploy(swarm, "--timeout 3s", web=site(1, routed_to=3000), fails=True)
    assert "(it listens on 80)" in swarm.shoal("stack deploy --wait --timeout 8s --resolve-image never", fails=True)
    deploy(swarm, web=site(1))


@pytest.mark.parametrize(
    ("use", "is_recorded"),
    [
        ({"environment": {"URL": "db://a:${PASSWORD}@db"}}, False),
        ({"environment": ["KEY=${PASSWORD:-}"]}, False),
        ({"environment": ["PASSWORD"]}, False),
        ({"command": "serve $PASSWORD"}, True),
        ({"env_file": [{"path": ".env", "required": False}]}, True),
    ],
)
def test_a_clone_without_its_env_file_empties_nothing(swarm, use, is_recorded):
    Path(".env").write_text("PASSWORD=hunter2\n")
    worker = {"image": "busybox", "entrypoint": "start ${NEVER_SET}", **use}
    deploy(swarm, "--accept-losses", worker=worker)
    if not is_recorded:
        Client().delete("/shoal/stacks/shop/deployments")
    Path(".env").unlink()
    swarm.journal.clear()
    refusal = deploy(swarm, worker=worker, fails=True).partition("nothing was deployed:")[2]
    assert ("./.env" if "env_file" in use else "PASSWORD") in refusal
    assert "hunter2" not in refusal
    assert "NEVER_SET" not in refusal
    assert not swarm.journal
    Path(".env").write_text("PASSWORD=\n")
    deploy(swarm, "--accept-losses", worker=worker)


def test_names_inside_a_project(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    swarm.create("worker", "-e RELEASE=0")
    for line in ("stack ps", "stack services", "stack plan --resolve-image never", "service ps web"):
        assert "shop_web" in swarm.shoal(line)
    swarm.shoal("service scale web=2 worker=2")
    assert [len(swarm.places(name)) for name in ("shop_web", "shop_worker", "worker")] == [2, 1, 2]
    assert "shop_web-run" in swarm.shoal("stack run --detach web true")
    swarm.shoal("service rm web", fails=True)
    assert "nothing was removed" in swarm.shoal("stack rm", fails=True)


def test_a_failed_lookup_keeps_the_live_digest(swarm, monkeypatch):
    def deploy_with(resolved, release, command="deploy"):
        monkeypatch.setattr(RESOLVE_IMAGES, for_each_image(lambda *_: resolved))
        write(db=service(1, restart="always"), web=site(release))
        return swarm.shoal(command, fails=bool(resolved.error))

    deploy_with(ResolvedImage(f"busybox:latest@sha256:{'1' * 64}"), 1)
    swarm.journal.clear()
    unanswered = ResolvedImage("busybox:latest", error="it is down")
    verdict = deploy_with(unanswered, 2).splitlines()[-1]
    assert ("Deployment 2 is live" in verdict, "image busybox may be outdated" in verdict) == (True, True)
    assert swarm.journal == ["+shop_web.1", "-shop_web.1"]
    assert "image busybox may be outdated" in deploy_with(unanswered, 2, "stack deploy")
    write(db=service(1, restart="always"), web=site(2))
    swarm.shoal("deploy --resolve-image changed")


def test_a_variable_of_a_release_that_has_rolled_itself_back_is_no_loss(swarm, monkeypatch):
    write(web=site(1) | {"environment": ["PORT=80", "FLAW"]})
    swarm.shoal("stack deploy --resolve-image never --wait")
    with monkeypatch.context() as shell:
        shell.setenv("FLAW", "crash:1")
        swarm.shoal("stack deploy --resolve-image never --wait", fails=True)
    assert "lose" not in swarm.shoal("stack deploy --resolve-image never --wait")
