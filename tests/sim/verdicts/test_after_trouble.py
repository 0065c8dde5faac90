"""Verdicts in stacks that have had trouble before: crashes, hotfixes, failed renames and hosts that are away."""

import pytest

from tests.sim.decisions.project import answers, at_request, deploy, releases_of, service, site, write
from tests.sim.decisions.test_deployments import verdict
from tests.sim.verdicts.test_together import SOON, end_task, on, published

WAIT = "stack deploy --wait --timeout 120s --resolve-image never"
TWENTY_SECONDS = {"update_config": {"monitor": "20s"}}


def labelled(spec, labels):
    spec.setdefault("deploy", {}).setdefault("labels", {}).update(labels)
    return spec


def slow_site(release, seconds):
    return service(release, "", ["PORT=80", f"LISTENS_IN={seconds}"], deploy=site(release)["deploy"])


def test_a_sleeping_site_with_several_replicas_can_be_deployed(swarm):
    scaling = {"shoal.autoscale": "0-2", "shoal.autoscale.requests": "5", "shoal.autoscale.down-after": "1m"}
    deploy(swarm, web=labelled(site(1), scaling))
    swarm.until(lambda: not answers(swarm))
    deploy(swarm, web=labelled(site(2), scaling))
    assert answers(swarm) == [2]


@pytest.mark.parametrize("past", ["two crashes minutes ago", "a crash loop"])
def test_a_release_that_crashes_before_the_verdict_is_not_live(swarm, past):
    deploy(swarm, web=site(1, "crash:12" if past == "a crash loop" else ""), worker=service(1))
    swarm.pass_seconds(100)
    for _ in range(2 * (past != "a crash loop")):
        end_task(swarm, "web", 137)
        swarm.pass_seconds(200)
    deploy(swarm, web=site(2, "crash:12"), worker=service(2, deploy=TWENTY_SECONDS), fails=True)


@pytest.mark.parametrize("past", ["two crashes minutes ago", "one of four replicas"])
def test_a_site_that_serves_is_not_taken_for_broken(swarm, past):
    is_replica = past == "one of four replicas"
    mode = {"mode": "global"} if is_replica else {}
    deploy(swarm, web=site(1, deploy=mode), worker=service(1))
    swarm.pass_seconds(100)
    for _ in range(2):
        end_task(swarm, "web", 137)
        swarm.pass_seconds(20 if is_replica else 200)
    web_flaw, worker_flaw = ("crash:1", "") if is_replica else ("", "crash:4.5")
    deploy(swarm, web=site(2, web_flaw, deploy=mode), worker=service(2, worker_flaw), fails=True)
    assert (set(answers(swarm)), releases_of(swarm, "worker")) == ({1}, [1])


def test_a_second_try_of_a_rename_that_crashes_prunes_nothing(swarm):
    deploy(swarm, web=site(1), api=service(1))
    deploy(swarm, "--prune --timeout 1s", app=site(2, "deaf"), api=service(1), fails=True)
    deploy(swarm, "--prune --take-over", app=site(3, "crash:12"), api=service(2, deploy=TWENTY_SECONDS), fails=None)
    swarm.pass_seconds(5)
    assert releases_of(swarm, "web") == [1]


def test_a_failed_take_over_of_a_rename_brings_the_old_site_back(swarm):
    def app(release, flaw):
        return published(release, flaw, restart="always", deploy={"labels": SOON})

    deploy(swarm, web=published(1, restart="always"), worker=service(1))
    deploy(swarm, "--prune --timeout 3s", app=app(2, "deaf"), worker=service(1), fails=True)
    printed = deploy(swarm, "--prune --take-over", app=app(3, "crash:1"), worker=service(1), fails=True)
    swarm.pass_seconds(60)
    assert releases_of(swarm, "web") == [1], verdict(printed)


@pytest.mark.parametrize("flaw", ["deaf", "quit:0.05"])
def test_a_renamed_service_without_a_route_must_work(swarm, flaw):
    def backend(release, flaw=""):
        return service(release, flaw, ["PORT=80", "LISTENS_IN=0.1"], expose=[80], restart="on-failure")

    deploy(swarm, web=site(1), api=backend(1))
    swarm.pass_seconds(700)
    renamed = backend(2, flaw)
    if flaw == "deaf":
        labelled(renamed, SOON)
    deploy(swarm, "--prune", web=site(1), backend=renamed, fails=None)
    swarm.pass_seconds(5)
    assert releases_of(swarm, "api") == [1]


@pytest.mark.parametrize("restart", ["no", "on-failure"])
def test_a_first_release_with_a_published_port_that_exits_with_0_gets_a_warning(swarm, restart):
    assert "nothing answers at its ports" in deploy(swarm, web=published(1, "quit:0.05", restart=restart))


def test_a_site_with_a_published_port_is_guarded_after_an_earlier_exit_with_0(swarm):
    deploy(swarm, web=published(1, "quit:0.05", restart="on-failure"), fails=None)
    deploy(swarm, web=published(2, restart="on-failure"))
    swarm.pass_seconds(120)
    deploy(swarm, web=published(3, "quit:0.05", restart="on-failure"), fails=None)
    assert releases_of(swarm, "web") == [2]


@pytest.mark.parametrize("before", ["a failed deployment", "a waiting canary"])
def test_a_rollback_undoes_or_names_a_hotfix(swarm, before):
    def web(release):
        return labelled(site(release, deploy={"replicas": 2}), {"shoal.update.canary": "1"})

    deploy(swarm, web=web(1), api=service(1))
    if before == "a waiting canary":
        deploy(swarm, web=web(2), api=service(1))
    swarm.shoal("service update --env-add RELEASE=7 shop_api")
    if before == "a failed deployment":
        deploy(swarm, web=web(1), api=service(2, "crash:1"), fails=True)
    printed = swarm.shoal("rollback", fails=None)
    assert releases_of(swarm, "api") == [1] or "hotfix" in printed, verdict(printed)


def test_a_site_that_is_removed_meanwhile_is_not_live(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    with at_request("GET .*/deployments/2", lambda: swarm.shoal("service rm shop_web"), skip=5):
        deploy(swarm, web=site(2), worker=service(2), fails=True)


def test_a_renamed_job_does_not_run_twice(swarm):
    def job(release):
        return service(release, variables=["EXITS=yes"], deploy={"labels": {"shoal.schedule": "*/5 * * * * *"}})

    deploy(swarm, web=site(1), mail=job(1))
    swarm.journal.clear()
    deploy(swarm, "--prune", web=site(2, deploy=TWENTY_SECONDS), mailer=job(2))
    assert "+shop_mail.1" not in swarm.journal[swarm.journal.index("+shop_mailer.1") :]


@pytest.mark.parametrize("away", ["down", "drained"])
def test_a_global_service_whose_only_host_was_away_undoes_no_fix(swarm, away):
    def project(release):
        agent = service(release, deploy=on("h2") | {"mode": "global", "labels": SOON})
        return {"web": site(release, deploy=on("h1")), "agent": agent}

    deploy(swarm, **project(1))
    if away == "down":
        swarm.hosts["h2"].power_off()
    else:
        swarm.shoal("node update --availability drain h2")
    swarm.pass_seconds(120)
    deploy(swarm, **project(2), fails=None)
    assert answers(swarm) == [2]


def test_a_broken_worker_does_not_keep_a_renamed_site_from_its_visitors(swarm):
    deploy(swarm, web=site(1), worker=service(1, "crash:1"), fails=True)
    deploy(swarm, "--prune", app=site(2), worker=service(1, "crash:1"), fails=True)
    swarm.pass_seconds(30)
    assert answers(swarm) == [2]


def test_an_unchanged_worker_that_has_come_back_undoes_nothing(swarm):
    def project(release):
        return {"web": site(release, deploy={"update_config": {"monitor": "40s"}}), "worker": worker}

    worker, loop = service(1, restart="always"), swarm.world.loop
    deploy(swarm, **project(1))
    for seconds in (2, 13, 24):
        loop.call_later(seconds, lambda: end_task(swarm, "worker"), context=loop.neutral)
    deploy(swarm, **project(2), fails=None)
    assert answers(swarm) == [2]


def test_wait_succeeds_if_an_unchanged_worker_has_recovered(swarm):
    write(web=site(1), worker=service(1))
    swarm.shoal(WAIT)
    for _ in range(3):
        end_task(swarm, "worker")
        swarm.pass_seconds(30)
    swarm.pass_seconds(200)
    write(web=site(2), worker=service(1))
    swarm.shoal(WAIT)


def test_wait_succeeds_if_a_new_site_is_late_but_works(swarm):
    write(web=labelled(slow_site(1, 50), SOON))
    swarm.shoal(WAIT)


def test_wait_names_the_replicas_that_lack_their_host(swarm):
    write(worker=service(1, deploy={"replicas": 4, "placement": {"max_replicas_per_node": 1}}))
    swarm.shoal(WAIT)
    swarm.hosts["h2"].power_off()
    swarm.pass_seconds(60)
    assert "serves with only 3/4 tasks" in swarm.shoal(WAIT)


def test_the_rollback_of_a_rename_warns_of_the_gap(swarm):
    deploy(swarm, web=site(1))
    deploy(swarm, "--prune", app=site(2))
    assert "shop_web: its routes and ports don't answer until it works" in swarm.shoal("rollback")
    assert answers(swarm) == [1]


def test_a_handover_is_no_risk(swarm):
    deploy(swarm, web=site(1))
    assert "give it another" not in deploy(swarm, "--prune --timeout 3s", app=site(2), fails=True)
