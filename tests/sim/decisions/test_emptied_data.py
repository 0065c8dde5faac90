"""Whether a task may run on a directory is one question, and whether that counts as the data is another."""

import pytest

from tests.sim.swarm.swarm import ROWS

OWN_BACKUP = "--backup-repository backups"


def alarms(swarm) -> list[str]:
    return [each.remedy for each in swarm.findings() if each.kind == "data"]


def fill(swarm, host) -> None:
    host.volumes.rows["data"] = list(ROWS)
    swarm.pass_seconds(70)


def empty(swarm, host, end: str) -> None:
    fill(swarm, host)
    if end == "before":
        swarm.shoal("service scale db=0")
        swarm.pass_seconds(10)
    host.volumes.rows["data"] = []
    if end == "power cut":
        swarm.reboot(host)
    elif end.startswith("exit"):
        host.engine.finish(host.volumes.writers("data")[0].container_id, int(end[-1]))
    elif end:
        swarm.shoal("service update -d --force --replicas 1 db")
    swarm.pass_seconds(70)


@pytest.mark.parametrize(
    ("flags", "end", "runs", "is_reported"),
    [
        ("", "before", False, True),
        ("", "update", True, True),
        ("", "exit 1", True, True),
        ("", "power cut", True, True),
        ("--stateful", "", True, True),
        ("--stateful", "exit 0", False, True),
        (OWN_BACKUP, "power cut", False, True),
        (f"{OWN_BACKUP} --mount src=more,dst=/more --backup-skip /data", "update", True, True),
        ("--stateful --label shoal.replaceable=/other", "exit 0", False, True),
        ("--stateful --label shoal.replaceable=/data", "update", True, False),
        ("--label shoal.replaceable=all", "before", True, False),
    ],
)
def test_what_follows_an_emptying(swarm, flags, end, runs, is_reported):
    empty(swarm, swarm.database(flags), end)
    assert bool(swarm.places("db")) is runs
    assert ["shoal volume accept --always data" in each for each in alarms(swarm)] == [True] * is_reported


def test_backups_and_exports_are_held_until_the_new_files_are_accepted(swarm):
    host = swarm.database()
    swarm.shoal(f"swarm update --backup-all {OWN_BACKUP}")
    empty(swarm, host, "update")
    fill(swarm, host)
    swarm.change_leader()
    swarm.pass_seconds(600)
    for command in ("backup data", "export -o data.tar data"):
        assert "has been emptied" in swarm.shoal(f"volume {command}", fails=True)
    swarm.journal.clear()
    swarm.shoal("volume accept data")
    swarm.pass_seconds(5)
    assert (alarms(swarm), swarm.journal) == ([], [])
    swarm.shoal("volume backup data")


def test_a_spool_costs_one_command_which_can_be_taken_back(swarm):
    host = swarm.database(OWN_BACKUP)
    assert "no task has written" in swarm.shoal("volume accept --always dada", fails=True)
    assert "absolute path" in swarm.shoal("service update --label-add shoal.replaceable=./x db", fails=True)
    empty(swarm, host, "update")
    swarm.shoal("volume accept --always data")
    for end in ("", "power cut", "before"):
        empty(swarm, host, end)
        assert (alarms(swarm), swarm.places("db")) == ([], [host])
        swarm.shoal("volume backup data")
    swarm.shoal("volume accept --always=false data")
    empty(swarm, host, "update")
    assert "has been emptied" in swarm.shoal("service ps --no-trunc db")


def test_a_one_off_command_is_told_why_it_waits(swarm):
    empty(swarm, swarm.database(), "before")
    assert "has been emptied" in swarm.shoal("service run --with-volumes db migrate", fails=True)


@pytest.mark.parametrize(
    "command", ["volume backup data", "volume restore data", "volume move data h1", "node drain --wait h2"]
)
def test_housekeeping_waits_for_what_runs_once(swarm, command):
    assert swarm.database("--backup-consistency stop", is_backed_up=True).name == "h2"
    swarm.shoal("service update --constraint-rm node.id!=node1 db")
    name = swarm.shoal("service run -d --with-volumes -e FLAW=crash:100 db migrate").strip()
    swarm.until(lambda: swarm.places(name))
    swarm.shoal(command)
    swarm.pass_seconds(20)
    assert [
        each.status.state.name for each in swarm.store.view.tasks_of_service(swarm.store.view.service_named(name).id)
    ] == ["FAILED"]
    swarm.has_rows()


@pytest.mark.parametrize("flags", ["--health-cmd check", "--publish 5432:5432 --env PORT=5432"])
def test_a_server_that_is_never_restarted_is_backed_up(swarm, flags):
    swarm.database(f"--restart-condition none {flags}")
    swarm.shoal(f"swarm update --backup-all {OWN_BACKUP}")
    swarm.shoal("volume backup data")
    swarm.has_rows()
