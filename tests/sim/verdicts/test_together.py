"""Verdicts together with retries, hotfixes, renamed services, dead hosts and records of Shoal 0.6."""

from pathlib import Path

import pytest

from shoal.model.actions import Replace
from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENTS
from tests.sim.cluster.engine import slot_of
from tests.sim.decisions.project import DATABASE, answers, deploy, outcomes, releases_of, service, site, write
from tests.sim.decisions.test_deployments import MIGRATED, alarms, migration, verdict

SLOW = {"update_config": {"monitor": "40s"}}
SHORTER = {"update_config": {"monitor": "25s"}}
SOON = {"shoal.update.progress-deadline": "30s"}


def on(host):
    return {"placement": {"constraints": [f"node.hostname=={host}"]}}


def published(release, flaw="", **settings):
    return service(release, flaw, ["PORT=80", "LISTENS_IN=0.1"], ports=["0.0.0.0:8080:80"], **settings)


def end_task(swarm, name, code=1):
    for host in swarm.hosts.values():
        for run in list(host.engine.runs.values()):
            if slot_of(run).startswith(f"shop_{name}."):
                host.engine.exit(run, code)
                return


def later(swarm, seconds, happen):
    swarm.world.loop.call_later(seconds, happen, context=swarm.world.loop.neutral)


def crash_twice_and_recover(swarm, name):
    for _ in range(2):
        end_task(swarm, name)
        swarm.pass_seconds(20)
    swarm.pass_seconds(400)
    assert alarms(swarm) == []


@pytest.mark.parametrize("second", ["stack deploy --wait", "deploy", "deploy --take-over"])
def test_deploying_the_same_files_again_sees_the_rollback_of_their_release(swarm, second):
    deploy(swarm, web=site(1), worker=service(1))
    write(web=site(2, "crash:4"), worker=service(2))
    first = "deploy --timeout 1s" if "take-over" in second else "stack deploy"
    swarm.shoal(f"{first} --resolve-image never", fails=None)
    printed = swarm.shoal(f"{second} --resolve-image never", fails=None)
    assert answers(swarm) == [1]
    assert " is live" not in verdict(printed), (answers(swarm), releases_of(swarm, "worker"))


def test_a_retry_after_a_lost_client_sees_the_rollback_of_a_hanging_release(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    web = site(2, "deaf")
    web["deploy"]["labels"]["shoal.update.progress-deadline"] = "90s"
    deploy(swarm, "--timeout 5s", web=web, worker=service(2), fails=True)
    printed = deploy(swarm, web=web, worker=service(2), fails=None)
    assert (" is live" in verdict(printed), answers(swarm), releases_of(swarm, "worker")) == (False, [1], [1])


def test_a_crash_after_a_take_over_fails_the_deployment(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    deploy(swarm, "--timeout 8s", web=site(2, "crash:20"), worker=service(2, deploy=SLOW), fails=True)
    deploy(swarm, "--take-over", web=site(2, "crash:20"), worker=service(3, deploy=SHORTER), fails=None)
    assert outcomes(swarm)[-1] == "undone"


def test_a_site_that_has_recovered_from_two_crashes_is_undone_and_rolled_back(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    crash_twice_and_recover(swarm, "web")
    deploy(swarm, web=site(2), worker=service(2, "crash:4.5"), fails=True)
    after_undo = answers(swarm)
    swarm.shoal("rollback")
    assert (after_undo, answers(swarm)) == ([1], [1])


def test_a_site_that_has_recovered_from_two_crashes_is_guarded(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    crash_twice_and_recover(swarm, "web")
    deploy(swarm, web=site(2, "crash:15"), worker=service(2, deploy=SHORTER), fails=True)


def test_a_hotfix_of_a_migration_blocks_no_rollback(swarm):
    for release in (1, 2):
        deploy(swarm, web=site(release, **MIGRATED), migrate=migration(1))
    swarm.shoal("service update -d --env-add X=1 shop_migrate")
    swarm.pass_seconds(20)
    swarm.shoal("rollback")
    assert answers(swarm) == [1]


@pytest.mark.parametrize("past", ["scaled to zero", "crashed", "just restarted"])
def test_a_worker_that_has_served_stays_a_server(swarm, past):
    restart = "no" if past == "crashed" else "on-failure"
    deploy(swarm, worker=service(1, restart=restart))
    swarm.pass_seconds(900)
    if past == "scaled to zero":
        swarm.shoal("service scale shop_worker=0")
    else:
        end_task(swarm, "worker")
    swarm.pass_seconds(6)
    deploy(swarm, worker=service(2, "quit:0.05", restart=restart), fails=True)


@pytest.mark.parametrize("restart", ["no", "on-failure"])
def test_an_unchanged_first_release_that_exits_with_0_fails_the_deployment(swarm, restart):
    deploy(swarm, web=site(1), api=published(1, restart=restart))
    swarm.pass_seconds(900)
    later(swarm, 3, lambda: end_task(swarm, "api", 0))
    deploy(swarm, web=site(2), api=published(1, restart=restart), fails=True)


def test_a_rollback_returns_a_worker_whose_history_is_of_an_earlier_version(swarm):
    for release in (1, 2):
        deploy(swarm, worker=service(release, restart="no"))
        swarm.pass_seconds(900)
    view = swarm.store.view
    actions = [Replace(object=replace(stored, deployed=None)) for stored in view.services()]
    for key, record in DEPLOYMENTS.all(view).items():
        changes = {name: replace(change, deployed=None) for name, change in record.changes.items()}
        actions.append(DEPLOYMENTS.put(view, key, replace(record, changes=changes)))
    swarm.apply(*actions)
    swarm.shoal("rollback")
    assert releases_of(swarm, "worker") == [1]


@pytest.mark.parametrize("flaw", ["deaf", "quit:0.05"])
def test_a_renamed_site_with_a_published_port_must_work(swarm, flaw):
    deploy(swarm, web=published(1, restart="on-failure"))
    app = published(2, flaw, restart="on-failure", deploy={"labels": SOON})
    deploy(swarm, "--prune", app=app, fails=True)


def test_a_renamed_site_that_keeps_crashing_prunes_nothing(swarm):
    deploy(swarm, web=site(1), worker=service(1))
    deploy(swarm, "--prune", app=site(2, "crash:15"), worker=service(2, deploy=SHORTER), fails=None)
    swarm.pass_seconds(10)
    assert releases_of(swarm, "web") == [1]


def test_a_failed_rename_leaves_the_old_site_its_secret(swarm):
    def secrets():
        return swarm.get("/services/shop_web")["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"]

    Path("key").write_text("right")
    deploy(swarm, web=site(1, secrets=["key"]))
    before = secrets()
    Path("key").write_text("wrong")
    deploy(swarm, "--prune", app=site(2, "crash:1", secrets=["key"]), fails=True)
    swarm.pass_seconds(60)
    assert secrets() == before


@pytest.mark.parametrize("how", ["after a new secret", "--to 1"])
def test_a_rollback_does_not_leave_a_hotfix_in_silence(swarm, how):
    Path("key").write_text("1")
    for release in (1, 2):
        deploy(swarm, web=site(1, secrets=["key"]), worker=service(release))
    swarm.shoal("service update --env-add RELEASE=7 shop_web")
    if how != "--to 1":
        swarm.shoal("secret update shop_key -", "2")
        swarm.pass_seconds(20)
    printed = swarm.shoal("rollback --to 1" if how == "--to 1" else "rollback", fails=None)
    assert answers(swarm) == [1] or "web" in printed


def test_a_database_whose_update_has_succeeded_is_not_downgraded(swarm):
    deploy(swarm, web=site(1), db=service(1, **DATABASE))
    later(swarm, 25, lambda: end_task(swarm, "db", 137))
    deploy(swarm, web=site(2, deploy=SLOW), db=service(2, **DATABASE), fails=None)
    swarm.pass_seconds(15)
    assert releases_of(swarm, "db") == [2]


def test_a_site_is_not_pruned_for_a_successor_whose_host_is_down(swarm):
    deploy(swarm, app=service(1, deploy=on("h2")), web=site(1, deploy=on("h1")))
    swarm.hosts["h2"].power_off()
    swarm.pass_seconds(30)
    deploy(swarm, "--prune --timeout 60s", app=site(2, deploy=on("h2")), fails=True)
    swarm.pass_seconds(5)
    assert answers(swarm) == [1]


def test_a_host_that_was_down_undoes_no_fix_of_one_replica_per_node(swarm):
    def project(release):
        web = site(release, deploy={"replicas": 4, "placement": {"max_replicas_per_node": 1}})
        web["deploy"]["labels"] |= SOON
        return {"web": web}

    deploy(swarm, **project(1))
    swarm.hosts["h2"].power_off()
    swarm.pass_seconds(60)
    deploy(swarm, **project(2), fails=None)
    assert answers(swarm) == [2, 2, 2]


@pytest.mark.parametrize("why", ["no node", "not ready"])
def test_a_worker_that_was_down_without_crashing_undoes_no_fix(swarm, why):
    settings = {"labels": SOON | {"shoal.ready": "check"}, "placement": {"constraints": ["node.labels.a==b"]}}
    swarm.shoal("node update --label-add a=b h2")
    deploy(swarm, web=site(1), worker=service(1, deploy=settings))
    if why == "no node":
        swarm.shoal("node update --label-rm a h2")
    else:
        swarm.hosts["h2"].failing.add("check")
    swarm.pass_seconds(120)
    deploy(swarm, web=site(2), worker=service(2, deploy=settings), fails=True)
    assert answers(swarm) == [2]


@pytest.mark.parametrize(
    "worker",
    [
        service(1, "quit:8", restart="always"),
        service(1, "quit:70", deploy={"labels": SOON, "restart_policy": {"condition": "any", "delay": "1h"}}),
    ],
    ids=["loop", "hourly"],
)
def test_an_unchanged_worker_that_exits_with_0_as_always_undoes_nothing(swarm, worker):
    deploy(swarm, web=site(1), worker=worker)
    swarm.pass_seconds(60)
    deploy(swarm, web=site(2, deploy=SLOW), worker=worker, fails=None)
    assert answers(swarm) == [2]


def test_the_fix_of_a_hanging_script_is_not_undone(swarm):
    deploy(swarm, web=site(1), seed=migration(1))
    deploy(swarm, web=site(2), seed=service(2, restart="no"))
    swarm.pass_seconds(700)
    deploy(swarm, web=site(3), seed=migration(3))


def test_a_slow_script_is_not_run_again_by_every_deployment(swarm):
    def seed(release):
        return service(release, "quit:60", restart="no")

    deploy(swarm, web=site(1), seed=seed(1))
    swarm.pass_seconds(20)
    deploy(swarm, web=site(2), seed=seed(2))
    swarm.pass_seconds(100)
    swarm.journal.clear()
    deploy(swarm, web=site(3), seed=seed(2))
    assert "+shop_seed.1" not in swarm.journal
