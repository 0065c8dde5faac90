"""A release gives a worker time to finish its job. Nothing else does."""

import pytest

from tests.sim.decisions.project import deploy, releases_of, service, site


def worker(release, job_seconds=300, *variables, **settings):
    return service(
        release, "", [f"STOPS_IN={job_seconds}", "HANDLES_SIGNAL=yes", *variables], restart="always", **settings
    )


def first_run(swarm):
    (run,) = (
        run for host in swarm.hosts.values() for run in host.engine.runs.values() if "_worker." in run.config.name
    )
    return run


def end_of(swarm, run):
    swarm.until(lambda: run.end, 700)
    return run.end, round(run.ended_at - run.told_at)


def test_a_worker_finishes_its_job_and_no_deadline_counts_that(swarm):
    def release(number):
        labels = {"shoal.update.progress-deadline": "1m"}
        web = site(number, depends_on=["worker"])
        web["deploy"]["labels"] |= labels
        return deploy(swarm, worker=worker(number, 590, deploy={"labels": labels}), web=web)

    release(1)
    run = first_run(swarm)
    printed = release(2)
    assert end_of(swarm, run) == ("stopped", 590)
    assert "the old task is finishing its job, for up to 10 minutes" in printed
    assert "warning" not in printed
    assert releases_of(swarm, "worker") == releases_of(swarm, "web") == [2]


def test_a_hotfix_waits_ten_minutes_at_most_and_needs_no_person_meanwhile(swarm):
    deploy(swarm, worker=worker(1, 9999))
    run = first_run(swarm)
    swarm.shoal("service update --detach --env-add RELEASE=2 shop_worker")
    swarm.pass_seconds(500)
    assert "is finishing its job" in swarm.shoal("service ps --no-trunc shop_worker")
    swarm.shoal("status")
    assert end_of(swarm, run) == ("killed", 600)
    swarm.until(lambda: releases_of(swarm, "worker") == [2])


def test_the_release_that_adds_a_grace_period_has_it_already(swarm):
    deploy(swarm, worker=worker(1))
    run = first_run(swarm)
    deploy(swarm, worker=worker(2, stop_grace_period="1m"))
    assert end_of(swarm, run) == ("killed", 60)


def test_a_renamed_worker_finishes_its_job(swarm):
    deploy(swarm, worker=worker(1, 60))
    run = first_run(swarm)
    deploy(swarm, jobs=worker(2))
    assert end_of(swarm, run) == ("stopped", 60)


@pytest.mark.parametrize(
    ("variables", "settings", "seconds"),
    [
        (["PORT=80", "LISTENS_IN=1"], {}, 10),
        ([], {"stop_grace_period": "20s"}, 20),
        ([], {"stop_grace_period": "10s"}, 10),
    ],
)
def test_a_server_and_a_stated_grace_period_get_no_more(swarm, variables, settings, seconds):
    deploy(swarm, worker=worker(1, 300, *variables, **settings))
    run = first_run(swarm)
    deploy(swarm, worker=worker(2, 300, *variables, **settings))
    assert end_of(swarm, run) == ("killed", seconds)


@pytest.mark.parametrize(
    "command", ["rollback shop", "service scale shop_worker=0", "service rm shop_worker", "stack rm shop"]
)
def test_only_a_release_grants_the_time(swarm, command):
    deploy(swarm, worker=worker(1, 1))
    deploy(swarm, worker=worker(2))
    run = first_run(swarm)
    swarm.shoal(command)
    assert end_of(swarm, run) == ("killed", 10)


@pytest.mark.parametrize("command", ["service rollback shop_worker", "service rm shop_worker"])
def test_a_person_can_end_the_wait(swarm, command):
    deploy(swarm, worker=worker(1))
    run = first_run(swarm)
    swarm.shoal("service update --detach --env-add RELEASE=2 shop_worker")
    swarm.pass_seconds(30)
    swarm.shoal(command)
    assert end_of(swarm, run)[1] < 40
