"""`shoal.schedule` runs a command once at each of its times, and at no other."""

import asyncio

import pytest

from shoal.lib.units import SECOND_NS
from shoal.model.backups import BACKUPS
from tests.sim.cluster.light.volumes import Daemon
from tests.sim.decisions.test_deployments import deploy, service


def job(release=1, *flaw, mode="replicated", **more):
    labels = {"shoal.schedule": "@every 100s"}
    return service(
        release, *flaw, variables=[] if flaw else ["EXITS=yes"], deploy={"mode": mode, "labels": labels}, **more
    )


def starts(swarm) -> int:
    return sum(each.startswith("+shop_report") for each in swarm.journal)


@pytest.mark.parametrize(
    ("mode", "tasks"), [("replicated", 1), ("replicated-job", 1), ("global", 4), ("global-job", 4)]
)
def test_only_its_time_or_a_person_starts_a_run(swarm, mode, tasks):
    assert "next run " in deploy(swarm, report=job(mode=mode))
    assert "Nothing has changed" in deploy(swarm, report=job(mode=mode))
    deploy(swarm, report=job(2, mode=mode))
    swarm.shoal("rollback")
    swarm.shoal("stack deploy --accept-losses --wait --resolve-image never")
    swarm.promote("h2", "h3")
    swarm.change_leader()
    swarm.pass_seconds(20)
    assert starts(swarm) == 0
    swarm.until(lambda: starts(swarm))
    swarm.pass_seconds(40)
    assert "the last one succeeded after" in deploy(swarm, report=job(3, mode=mode))
    assert "the last one succeeded after" in swarm.shoal("service inspect --pretty shop_report")
    assert starts(swarm) == tasks
    swarm.shoal("service update --force shop_report")
    assert starts(swarm) == 2 * tasks
    swarm.shoal("status")


@pytest.mark.parametrize(("policy", "attempts"), [({}, 1), ({"restart": "on-failure:2"}, 3)])
def test_a_failed_run_is_reported_and_only_repeated_on_request(swarm, policy, attempts):
    deploy(swarm, report=job(1, "crash:1", **policy))
    swarm.pass_seconds(180)
    assert starts(swarm) == attempts
    assert "job shop_report has failed" in swarm.shoal("status", fails=True)
    assert [each["Outcome"] for each in swarm.get("/shoal/services/shop_report/runs")["Runs"]] == ["failed"]


@pytest.mark.parametrize("mode", ["replicated", "global"])
def test_a_service_that_gets_the_label_waits_for_its_time(swarm, mode):
    deploy(swarm, report=service(1, deploy={"mode": mode}))
    swarm.journal.clear()
    assert "repeated without limit" in deploy(swarm, report=job(mode=mode, restart="always"))
    swarm.pass_seconds(60)
    assert starts(swarm) == 0
    swarm.pass_seconds(100)
    assert (starts(swarm), swarm.places("shop_report")) == (4 if mode == "global" else 1, [])


def test_a_long_run_is_not_cut_short(swarm):
    swarm.shoal("service create --no-resolve-image --name shop_report --schedule '@every 20s' busybox")
    swarm.pass_seconds(70)
    assert starts(swarm) == 1
    assert "one is in progress" in swarm.shoal("service inspect --pretty shop_report")
    assert "replaces swarm.cronjob" in swarm.shoal("service update --cron-schedule @daily shop_report", fails=True)
    assert "use minute hour" in swarm.shoal("service update --schedule nightly shop_report", fails=True)


@pytest.mark.parametrize(
    ("mode", "enable", "warning"),
    [
        ("replicated", "true", "whenever it has ended"),
        ("replicated-job", "true", "whenever it has failed"),
        ("replicated", "", "has no effect"),
    ],
)
def test_the_traps_of_swarm_cronjob_get_a_warning(swarm, mode, enable, warning):
    labels = {"swarm.cronjob.schedule": "@weekly"} | ({"swarm.cronjob.enable": enable} if enable else {})
    assert warning in deploy(swarm, report=service(1, deploy={"mode": mode, "labels": labels}))


def nightly(swarm, job_seconds, minutes="15", **settings):
    """Deploy a job that is due together with the backup of its database, and wait for it to start."""
    swarm.shoal("secret create backups -", "RESTIC_REPOSITORY=/mnt/backups\nRESTIC_PASSWORD=p\n")
    backed_up = {"shoal.backup.repository": "backups", "shoal.backup.schedule": f"{minutes} * * * *"}
    backed_up["shoal.backup.consistency"] = "stop"
    database = service(1, volumes=["data:/data"], restart="always", deploy={"labels": backed_up})
    report = service(1, f"quit:{job_seconds}", deploy={"labels": {"shoal.schedule": "15 * * * *"}}, **settings)
    # no backup may take this for a job
    worker = service(1, variables=["PORT=80", "LISTENS_IN=0.1"], restart="no")
    deploy(swarm, db=database, report=report, worker=worker)
    swarm.journal.clear()
    swarm.until(lambda: starts(swarm), 120)


def was_backed_up(swarm) -> bool:
    return any(state.succeeded_at_ns for state in BACKUPS.all(swarm.store.view).values())


def test_a_backup_stops_the_database_only_after_the_nightly_job_whoever_leads(swarm):
    swarm.promote("h2", "h3")
    nightly(swarm, 120)
    swarm.pass_seconds(20)
    swarm.change_leader()
    swarm.until(lambda: was_backed_up(swarm), 150)
    assert [each["Outcome"] for each in swarm.get("/shoal/services/shop_report/runs")["Runs"]] == ["succeeded"]


@pytest.mark.parametrize("event", ["time is up", "next is due", "by hand", "other network"])
def test_a_job_that_hangs_does_not_prevent_backups(swarm, monkeypatch, event):
    if event == "time is up":
        monkeypatch.setattr("shoal.core.data.backups.client_jobs.MAX_WAIT_NS", 30 * SECOND_NS)
    settings = {"network_mode": "host"} if event == "other network" else {}
    nightly(swarm, 9999, minutes="15,16" if event == "next is due" else "15", **settings)
    if event == "by hand":
        swarm.shoal("volume backup shop_data")
    swarm.until(lambda: was_backed_up(swarm), 80)
    assert swarm.places("shop_report")
    if event == "by hand":
        swarm.pass_seconds(30)
        assert sum(line.startswith("+shop_db") for line in swarm.journal) == 1, "the database restarts only once"


def test_a_backup_waits_for_a_job_that_has_begun_during_its_first_copy(swarm, monkeypatch):
    save, first_copy_ends = Daemon._save_snapshots, asyncio.Event()

    async def save_slowly(*arguments):
        await first_copy_ends.wait()
        return await save(*arguments)

    monkeypatch.setattr(Daemon, "_save_snapshots", save_slowly)
    nightly(swarm, 120, minutes="14")
    first_copy_ends.set()
    swarm.pass_seconds(60)
    assert not was_backed_up(swarm)
    swarm.until(lambda: was_backed_up(swarm), 200)
    assert [each["Outcome"] for each in swarm.get("/shoal/services/shop_report/runs")["Runs"]] == ["succeeded"]
