"""The leader compares each service with its own past, and the verdict says what visitors get."""

import subprocess
from pathlib import Path

import pytest

from shoal.client.connection import Client
from shoal.model.actions import Replace
from shoal.model.base import replace
from tests.sim.decisions.project import (
    DATA,
    DATABASE,
    answers,
    deploy,
    outcomes,
    releases_of,
    service,
    site,
    watching,
    write,
)
from tests.sim.decisions.test_deployments import MIGRATED, alarms, migration, verdict

SLOW = {"update_config": {"monitor": "40s"}}
EVERY_5_SECONDS = {"labels": {"shoal.schedule": "*/5 * * * * *"}}


def on(host, **labels):
    return {"placement": {"constraints": [f"node.hostname=={host}"]}, "labels": labels}


def forget_what_is_new(swarm):
    """Store the services as Shoal 0.6 has."""
    swarm.apply(*(Replace(object=replace(each, deployed=None)) for each in swarm.store.view.services()))


@pytest.mark.parametrize("restart", ["no", "on-failure", "always"])
@pytest.mark.parametrize("is_of_earlier_version", [False, True])
def test_a_site_that_only_prints_its_usage_is_undone(swarm, restart, is_of_earlier_version):
    deploy(swarm, web=site(1, restart=restart))
    if is_of_earlier_version:
        forget_what_is_new(swarm)
    assert "exited with 0" in deploy(swarm, web=site(2, "quit:0.05", restart=restart), fails=True)
    assert answers(swarm) == [1]


def test_a_server_that_exits_after_the_verdict_is_reported_restarted_and_rolled_back(swarm):
    deploy(swarm, worker=service(1, restart="on-failure"))
    deploy(swarm, worker=service(2, "quit:30", restart="on-failure"))
    swarm.until(lambda: alarms(swarm))
    assert "it is a server, and has exited" in deploy(swarm, worker=service(2, "quit:30", restart="on-failure"))
    swarm.pass_seconds(40)
    assert verdict(swarm.shoal("rollback --to 1")).startswith("Deployment 1 is live again")
    assert releases_of(swarm, "worker") == [1]


def test_a_server_can_become_a_migration(swarm):
    deploy(swarm, migrate=service(1, restart="no"))
    assert "first `shoal service rm shop_migrate`" in deploy(swarm, migrate=migration(2), fails=True)
    deploy(swarm, migrate=migration(3), web=site(3, **MIGRATED))


def test_a_script_that_was_restarted_for_ever_can_be_told_to_run_once(swarm):
    deploy(swarm, seed=service(1, "quit:20", restart="always"))
    swarm.pass_seconds(30)
    deploy(swarm, seed=service(1, "quit:1", restart="no"))


@pytest.mark.parametrize("flags", ["", "--prune"])
def test_a_failed_deployment_leaves_what_it_lacks_as_it_was(swarm, flags):
    deploy(swarm, web=site(1, restart="no"), seed=service(1, variables=["EXITS=yes"]), worker=service(1))
    deploy(swarm, flags, worker=service(2, "crash:1"), fails=True)
    swarm.shoal("service update --force -d shop_seed")
    swarm.pass_seconds(60)
    assert (answers(swarm), swarm.journal.count("+shop_seed.1"), swarm.journal.count("+shop_web.1")) == ([1], 2, 1)


def test_a_rollback_brings_back_a_pruned_site_that_is_never_restarted(swarm):
    deploy(swarm, web=site(1, restart="no"), worker=service(1))
    assert "Removing service shop_web" in deploy(swarm, "--prune --accept-losses", worker=service(1))
    assert answers(swarm) == []
    swarm.shoal("rollback")
    assert answers(swarm) == [1]


def test_a_job_that_has_lost_its_schedule_gets_it_back(swarm):
    deploy(swarm, job=service(1, variables=["EXITS=yes"], deploy=EVERY_5_SECONDS))
    deploy(swarm, job=service(2, variables=["EXITS=yes"]))
    swarm.shoal("rollback")
    assert "shoal.schedule" in swarm.get("/services/shop_job")["Spec"]["Labels"]


def test_the_runs_of_a_job_are_nobodys_changes(swarm):
    def job(release):
        return service(release, variables=["EXITS=yes"], deploy=EVERY_5_SECONDS)

    deploy(swarm, web=site(1), job=job(1))
    assert "next run;" not in deploy(swarm, web=site(2), job=job(2))
    assert "except" not in deploy(swarm, web=site(3, "crash:4.5"), job=job(3), fails=True)
    swarm.pass_seconds(12)
    assert "changed after" not in swarm.shoal("rollback --to 1")


def test_the_fix_of_a_hanging_job_names_the_run_that_blocks_it(swarm):
    deploy(swarm, job=service(1, deploy=EVERY_5_SECONDS))
    swarm.pass_seconds(60)
    assert "`shoal service update --force shop_job` replaces it" in deploy(
        swarm, job=service(2, deploy=EVERY_5_SECONDS)
    )


@pytest.mark.parametrize("flaw", ["crash:15", "quit:15"])
def test_a_crash_after_the_trial_fails_the_deployment(swarm, flaw):
    deploy(swarm, web=site(1), worker=service(1, restart="on-failure"))
    deploy(swarm, web=site(2, deploy=SLOW), worker=service(2, flaw, restart="on-failure"), fails=True)
    assert (answers(swarm), releases_of(swarm, "worker")) == ([1], [1])


def test_a_worker_that_renews_itself_has_not_crashed(swarm):
    deploy(swarm, web=site(1), worker=service(1, restart="always"))
    assert "warning" not in deploy(swarm, web=site(2, deploy=SLOW), worker=service(2, "quit:15", restart="always"))


@pytest.mark.parametrize(("restart", "fails"), [("no", True), ("always", False)])
def test_an_unchanged_worker_must_outlive_the_deployment(swarm, restart, fails):
    worker = service(1, restart=restart, deploy=on("h2"))
    deploy(swarm, web=site(1), worker=worker)
    (run,) = (run for run in swarm.hosts["h2"].engine.runs.values() if "worker" in str(run.config.labels))
    swarm.world.loop.call_later(4, lambda: swarm.hosts["h2"].engine.exit(run, 1), context=swarm.world.loop.neutral)
    deploy(swarm, web=site(2), worker=worker, fails=fails)
    assert (answers(swarm), releases_of(swarm, "worker")) == (([1], []) if fails else ([2], [1]))


def test_a_worker_that_has_been_crashing_undoes_no_fix(swarm):
    deploy(swarm, web=site(1), worker=service(1, "crash:20"))
    swarm.pass_seconds(120)
    printed = deploy(swarm, web=site(2), worker=service(2, "crash:1"), fails=True)
    assert verdict(printed).endswith("nothing was undone. Deployment 2 serves https://shop.localhost")
    assert answers(swarm) == [2]


@pytest.mark.parametrize("data", [DATA, {}])
@pytest.mark.parametrize("web_flaw", ["", "crash:4"])
def test_a_host_that_was_down_decides_nothing(swarm, data, web_flaw):
    def project(release, flaw=""):
        return {"web": site(release, flaw, deploy=on("h1") | site(0)["deploy"]), "thumbs": thumbs(release)}

    def thumbs(release):
        return service(release, **data, deploy=on("h2", **{"shoal.update.progress-deadline": "30s"}))

    deploy(swarm, **project(1))
    swarm.hosts["h2"].power_off()
    swarm.pass_seconds(30)
    printed, release = deploy(swarm, **project(2, web_flaw), fails=True), 1 if web_flaw else 2
    assert "thumbs is down" in verdict(printed)
    assert swarm.world.loop.now < 100
    swarm.pass_seconds(70)
    assert (answers(swarm), outcomes(swarm)) == ([release], ["live", "undone" if web_flaw else "live"])
    swarm.switch_on(swarm.hosts["h2"])
    swarm.until(lambda: releases_of(swarm, "thumbs") == [release], 60)


def test_a_release_that_waits_for_a_dead_database_is_neither_live_nor_undone(swarm):
    def project(release):
        db = service(1, **DATA, deploy=on("h2"), healthcheck={"test": "true"})
        app = service(release, depends_on={"db": {"condition": "service_healthy"}}, deploy=on("h1"))
        return {"db": db, "app": app, "worker": service(release, deploy=on("h1"))}

    deploy(swarm, **project(1))
    swarm.hosts["h2"].power_off()
    swarm.pass_seconds(30)
    assert "goes on when that node is back" in verdict(deploy(swarm, **project(2), fails=True))
    assert (releases_of(swarm, "app"), releases_of(swarm, "worker")) == ([1], [2])
    swarm.switch_on(swarm.hosts["h2"])
    swarm.until(lambda: outcomes(swarm) == ["live", "live"])
    assert releases_of(swarm, "app") == [2]


def test_the_verdict_names_the_release_that_a_site_has_kept(swarm):
    deploy(swarm, web=site(1, **DATABASE), worker=service(1))
    for number in (2, 3):
        printed = deploy(swarm, web=site(2, **DATABASE), worker=service(number, "crash:4.9"), fails=True)
        assert verdict(printed).endswith(f"Deployment 2 {'still ' * (number == 3)}serves https://shop.localhost")
    assert "shoal rollback --to 1 shop" in verdict(swarm.shoal("rollback", fails=True))
    swarm.shoal("rollback --to 1 shop")
    assert answers(swarm) == [1]


def test_a_finding_names_the_commit_and_its_author(swarm, monkeypatch):
    deploy(swarm, worker=service(1))
    write(worker=service(2, "crash:1"))
    for words in ("init -q", "add .", "-c user.name=a -c user.email=a@b commit -qm Basket"):
        subprocess.run(["git", *words.split()], check=True)
    monkeypatch.setenv("SUDO_USER", "ann")
    swarm.shoal("deploy --resolve-image never", fails=True)
    (alarm,) = alarms(swarm)
    assert ('"Basket", deployed by ann@' in alarm, alarm.count("shop_worker")) == (True, 1)


def test_a_wait_ends_with_the_leaders_verdict(swarm):
    write(web=site(1), worker=service(1, "crash:1"))
    assert "shop_worker: exited with 1" in swarm.shoal("stack deploy --wait --resolve-image never", fails=True)
    assert swarm.world.loop.now < 60
    write(web=site(2, "crash:1"), worker=service(2))
    printed = swarm.shoal("stack deploy --wait --resolve-image never", fails=True)
    assert ("rolled back" in printed, answers(swarm), releases_of(swarm, "worker")) == (True, [1], [2])


@pytest.mark.parametrize("change", ["variable", "secret", "restart"])
@pytest.mark.parametrize("is_of_earlier_version", [False, True])
def test_a_change_by_hand_has_the_safe_defaults(swarm, change, is_of_earlier_version):
    Path("key").write_text("1")
    for release in (0, 1):
        deploy(swarm, web=site(release, secrets=["key"]), worker=service(release))
    if is_of_earlier_version:
        forget_what_is_new(swarm)
    with watching(swarm) as seen:
        if change == "variable":
            swarm.shoal("service update --env-add FLAW=crash:0.05 shop_web", fails=True)
            swarm.shoal("service update --env-add FLAW=crash:0.05 shop_worker", fails=True)
        elif change == "secret":
            swarm.shoal("secret update shop_key -", "2")
        else:
            swarm.shoal("service update --force --update-monitor 2s shop_web")
        swarm.pass_seconds(20)
    assert all(releases for _, releases in seen)
    assert releases_of(swarm, "worker") == [1]


def test_a_deployed_service_that_stops_first_goes_on_doing_so(swarm):
    def project(release):
        app = service(release, variables=["PORT=8000"], expose=[8000])
        return {"web": site(release, deploy={"update_config": {"monitor": "2s"}}), "app": app}

    with pytest.MonkeyPatch.context() as patches:
        patches.setattr("shoal.manager.control.service_plans.CHECKED_DEPLOYMENT", "Shoal 0.6")
        deploy(swarm, **project(1))
    assert "Nothing has changed" in deploy(swarm, **project(1))
    for release in (2, 3):
        swarm.journal.clear()
        deploy(swarm, **project(release))
        assert [[line[0] for line in swarm.journal if name in line] for name in ("web", "app")] == [["-", "+"]] * 2


def test_an_exposed_port_is_still_awaited_after_a_move_of_the_data(swarm):
    def app(release, flaw=""):
        labels = {"shoal.update.progress-deadline": "20s"}
        return service(release, flaw, ["PORT=8000"], expose=[8000], deploy={"labels": labels}, **DATA)

    deploy(swarm, app=app(1))
    (host,) = swarm.places("shop_app")
    swarm.shoal(f"node drain --wait {host.name}")
    swarm.pass_seconds(10)
    assert "port 8000" in deploy(swarm, app=app(2, "deaf"), fails=True)


def test_an_application_behind_its_own_proxy_must_open_its_port(swarm):
    def app(release, flaw=""):
        labels = {"shoal.update.progress-deadline": "20s"}
        return service(release, flaw, ["PORT=8000"], expose=["8000/tcp"], deploy={"labels": labels})

    deploy(swarm, app=app(1))
    swarm.pass_seconds(10)
    assert "port 8000" in deploy(swarm, app=app(2, "deaf"), fails=True)
    assert swarm.journal.count("+shop_app.1") == 2
    assert releases_of(swarm, "app") == [1]


@pytest.mark.parametrize("flaw", ["", "crash:1"])
def test_a_renamed_site_takes_over_once_it_works(swarm, flaw):
    swarm.promote("h2", "h3")
    deploy(swarm, web=site(1))
    with watching(swarm) as seen:
        deploy(swarm, "--prune --timeout 1s", app=site(2, flaw), fails=True)
        swarm.change_leader()
        swarm.until(lambda: "running" not in outcomes(swarm))
        swarm.pass_seconds(3)
    assert {tuple(releases) for _, releases in seen} == ({(1,)} if flaw else {(1,), (2,)})
    assert [each["Spec"]["Name"] for each in swarm.get("/services")] == ["shop_web" if flaw else "shop_app"]


@pytest.mark.parametrize("shared", [DATA, {"ports": ["0.0.0.0:8080:80"]}])
def test_a_renamed_site_that_must_go_first_says_so(swarm, shared):
    deploy(swarm, web=site(1, **shared))
    assert "shop_web is removed first" in deploy(swarm, "--prune", app=site(2, "crash:1", **shared), fails=True)
    assert answers(swarm) == [1]


def test_a_handover_that_was_given_up_is_named(swarm):
    deploy(swarm, web=site(1))
    deploy(swarm, "--prune --timeout 1s", app=site(2), fails=True)
    printed = deploy(swarm, "--take-over --prune=false", app=site(2), fails=True)
    assert "is already a route of service shop_web" in printed
    assert "Removing service shop_web" in deploy(swarm, "--take-over", app=site(2))


def test_a_rollback_begins_with_a_hotfix(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    deploy(swarm, web=site(1), worker=service(2))
    swarm.shoal("service update --env-add RELEASE=7 shop_web")
    assert "only those are undone" in swarm.shoal("rollback")
    assert (answers(swarm), releases_of(swarm, "worker")) == ([1], [2])
    swarm.shoal("service update --env-add FLAW=crash:1 shop_worker", fails=True)
    swarm.shoal("rollback")
    assert (releases_of(swarm, "worker"), alarms(swarm)) == ([2], [])
    swarm.shoal("rollback --to 1")
    assert (answers(swarm), releases_of(swarm, "worker")) == ([1], [1])


def test_a_fix_goes_first(swarm):
    deploy(swarm, web=site(1, **DATA))
    deploy(swarm, "--timeout 5s", web=site(2, "deaf", **DATA), fails=True)
    assert "To go first, add --take-over" in deploy(swarm, "--timeout 2s", web=site(3, **DATA), fails=True)
    assert "Waiting" not in deploy(swarm, "--take-over", web=site(3, **DATA))
    assert answers(swarm) == [3]


def test_a_turn_ends_with_its_deployment_and_a_late_renewal_does_not_retake_it(swarm):
    turn, body = "/shoal/stacks/shop/turn", {"ClientID": "late", "SendsRelease": True}
    Client().post(turn, body)
    Client().delete(turn, {"clientID": "late"})
    Client().post(turn, body)
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(Client, "delete", lambda *_: None)
        assert "Waiting" not in deploy(swarm, web=site(1))
    assert "Waiting" not in deploy(swarm, web=site(2))


def test_the_history_ends_with_the_last_service(swarm):
    deploy(swarm, web=site(1))
    swarm.shoal("service rm shop_web")
    swarm.create("shop_web", "--label com.docker.stack.namespace=shop")
    assert swarm.get("/shoal/stacks/shop/deployments") == []


def test_the_board_says_why_a_task_with_data_does_not_start(swarm):
    deploy(swarm, db=service(1, **DATA) | {"environment": ["RELEASE=1", "STOPS_IN=8"]})
    assert "the old task is stopping" in deploy(swarm, db=service(2, **DATA))


def test_a_rollback_says_which_release_a_kept_service_gets(swarm):
    deploy(swarm, web=site(1, **DATABASE), worker=service(1))
    deploy(swarm, web=site(2, **DATABASE), worker=service(2, "crash:4.9"), fails=True)
    deploy(swarm, web=site(3, **DATABASE), worker=service(3))
    printed = swarm.shoal("rollback", fails=None)
    assert answers(swarm) == [2]
    assert "returns only to the release of a failed deployment" in printed
    assert "keeps the new release" not in printed


def test_a_service_that_went_back_by_hand_stays_no_risk(swarm):
    def is_risk():
        return any(finding.cause == "kept-release" for finding in swarm.findings())

    deploy(swarm, web=site(1, **DATABASE), worker=service(1))
    deploy(swarm, web=site(2, **DATABASE), worker=service(2, "crash:4.9"), fails=True)
    assert is_risk()
    swarm.shoal("service rollback shop_web")
    swarm.shoal("service update --env-add OTHER=1 shop_web")
    assert not is_risk()


@pytest.mark.parametrize(("kind", "fails"), [("server", True), ("once", False)])
def test_a_label_states_whether_an_end_is_a_failure(swarm, kind, fails):
    labelled = {"restart": "on-failure", "deploy": {"labels": {"shoal.kind": kind}}}
    deploy(swarm, fails=fails, worker=service(1, "quit:1", **labelled))
    if kind == "once":
        assert "restarted for ever" in deploy(swarm, fails=True, worker=service(2, **labelled | {"restart": "always"}))
