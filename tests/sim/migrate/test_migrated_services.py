"""What `shoal migrate` asks of the leader: its verdict on an adopted service, and a pause of a schedule."""

import pytest

from shoal.cli.migrate.journal import read_services
from shoal.cli.migrate.sides import ShoalSide
from shoal.client.connection import Client, RemoteError


def adopt(*variables, template=None, **more):
    template = {"ContainerSpec": {"Image": "busybox", "Env": variables}, **(template or {})}
    Client().post("/shoal/services/adopt", {"Spec": {"Name": "app", "TaskTemplate": template, **more}})


def passes(swarm, tasks=1, seconds=40):
    for _ in range(seconds):
        if Client().get("/shoal/services/app/verdict", {"tasks": str(tasks)})["Condition"] == "passed":
            return True
        swarm.pass_seconds(1)
    return False


@pytest.mark.parametrize(("variable", "works"), [("A=1", True), ("FLAW=crash:10", False)])
def test_an_adopted_service_is_watched_for_its_own_monitoring_period(swarm, variable, works):
    adopt(variable, UpdateConfig={"Monitor": 20 * 10**9})
    assert passes(swarm) == works


def test_a_server_that_gives_up_with_0_does_not_work(swarm):
    adopt("FLAW=quit:1", template={"RestartPolicy": {"Condition": "on-failure"}})
    assert not passes(swarm)


def test_no_more_tasks_must_work_than_did_in_docker(swarm):
    adopt(template={"Placement": {"MaxReplicas": 1}}, Mode={"Replicated": {"Replicas": 5}})
    assert passes(swarm, tasks=4)
    assert not passes(swarm, tasks=5, seconds=1)
    with pytest.raises(RemoteError, match="give the number"):
        passes(swarm, tasks="all")


@pytest.mark.parametrize("mode", ["replicated", "global", "replicated-job"])
@pytest.mark.parametrize("flags", ["--schedule '@every 30s'", "--cron-schedule '@every 30s' --restart-condition none"])
def test_a_pause_neither_begins_nor_ends_a_run(swarm, flags, mode):
    def task_ids():
        return {task["ID"] for task in swarm.get("/tasks")}

    side = ShoalSide(Client(), 10, {})
    swarm.create("app", f"{flags} --mode {mode} --constraint node.id==node1 -e FLAW=quit:20")
    swarm.until(lambda: swarm.places("app"))
    (member,), before = read_services(Client()), task_ids()
    side.pause(member)
    swarm.pass_seconds(5)
    assert swarm.places("app")
    assert side.is_busy(member)
    swarm.pass_seconds(100)
    assert read_services(Client())[0].spec == member.spec
    side.unpause(member)
    swarm.pass_seconds(5)
    assert task_ids() == before
    assert not side.is_busy(member)
    swarm.until(lambda: task_ids() - before)
