"""When a task that has ended runs again."""

import pytest


def listed(swarm):
    return swarm.shoal("service ls --format '{{.Name}}|{{.Mode}}|{{.Replicas}}'")


def tasks(swarm, name, field):
    return swarm.shoal(f"service ps --no-trunc --format '{{{{.{field}}}}}' {name}").splitlines()


def test_a_job_that_fails_is_tried_again_until_its_attempts_are_used_up(swarm):
    swarm.create("bad", "--mode replicated-job --restart-max-attempts 1 --env FLAW=crash:1")
    swarm.pass_seconds(120)
    assert [state.split()[0] for state in tasks(swarm, "bad", "CurrentState")] == ["Failed", "Failed"]
    assert listed(swarm) == "bad|replicated job|0/1 (0/1 completed)\n"


def test_shoal_waits_for_a_job(swarm):
    counts = "--mode replicated-job --replicas 5 --max-concurrent 2"
    said = swarm.shoal(f"service create --no-resolve-image {counts} --env EXITS=yes --name count busybox")
    assert "job progress: 5 out of 5 complete" in said
    assert "job complete" in said
    assert (len(swarm.journal), swarm.places("count")) == (10, [])


def test_a_job_tries_each_completion_although_one_has_been_given_up(swarm):
    counts = "--mode replicated-job --replicas 2 --max-concurrent 1 --restart-max-attempts 1"
    swarm.create("failing", f"{counts} --env FLAW=crash:1")
    swarm.pass_seconds(120)
    assert [task["Status"]["State"] for task in swarm.get("/tasks")] == ["failed"] * 4


@pytest.mark.parametrize("changes_leader", [False, True])
def test_restart_delay_is_waited_for(swarm, changes_leader):
    swarm.create("slow", "--restart-delay 5m --env FLAW=crash:1")
    swarm.pass_seconds(280)
    if changes_leader:
        swarm.change_leader()
    swarm.pass_seconds(10)
    assert tasks(swarm, "slow", "DesiredState") == ["Ready", "Shutdown"]
    assert tasks(swarm, "slow", "Error")[1] == '"task: non-zero exit (1)"'
    swarm.until(lambda: swarm.journal.count("+slow.1") == 2, 30)


@pytest.mark.parametrize(("image", "advice"), [("busybox", "logs"), ("missing", "ps --no-trunc")])
def test_the_advice_for_a_task_that_keeps_failing_leads_to_its_reason(swarm, image, advice):
    swarm.shoal(f"service create -d --no-resolve-image --name web --env FLAW=crash:8 {image}")
    swarm.pass_seconds(120)
    assert f"see `shoal service {advice} web`" in swarm.shoal("status", fails=True)
