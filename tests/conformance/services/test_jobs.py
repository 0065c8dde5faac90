"""Jobs under the stock docker command, with real containers."""

import json
import re

import pytest

from tests.waiting import wait_for

pytestmark = pytest.mark.root

LOCAL = ("--no-resolve-image", "--stop-grace-period", "0s")
LISTED = ("service", "ls", "--format", "{{.Name}}|{{.Mode}}|{{.Replicas}}")
COUNTS = ("--mode", "replicated-job", "--replicas", "5", "--max-concurrent", "2")


def states(docker, service):
    lines = docker("service", "ps", "--format", "{{.Name}}|{{.DesiredState}}|{{.CurrentState}}", service)
    return [line.split("|") for line in lines.splitlines()]


def test_a_replicated_job_is_waited_for_until_it_is_complete(daemon, docker):
    done = daemon.docker("service", "create", *LOCAL, *COUNTS, "--name", "count", "busybox", "true")
    assert done.returncode == 0
    assert "job complete" in done.stdout
    assert docker(*LISTED) == "count|replicated job|0/2 (5/5 completed)\n"
    tasks = states(docker, "count")
    assert len(tasks) == 5
    assert all(desired == "Complete" and state.startswith("Complete") for _, desired, state in tasks)
    again = daemon.docker("service", "update", "--force", "count")
    assert "job complete" in again.stdout
    status = json.loads(docker("service", "inspect", "count"))[0]["JobStatus"]
    assert status["JobIteration"] == {"Index": 1}
    assert len(states(docker, "count")) == 5, "the first run is forgotten"


def test_a_global_job_runs_once_a_node(daemon, docker):
    done = daemon.docker("service", "create", *LOCAL, "--mode", "global-job", "--name", "each", "busybox", "true")
    assert "job complete" in done.stdout
    assert docker(*LISTED) == "each|global job|0/0 (1/1 completed)\n"
    assert re.fullmatch(r"Complete .* ago", states(docker, "each")[0][2])


def test_a_job_runs_at_its_times(docker):
    times = ("--label", "swarm.cronjob.enable=true", "--label", "swarm.cronjob.schedule=* * * * * *")
    kept = ("--label", "shoal.cron.history=1", "--mode", "replicated-job")
    docker("service", "create", "-d", *LOCAL, *times, *kept, "--name", "often", "busybox", "true")

    def runs():
        status = json.loads(docker("service", "inspect", "often"))[0]["JobStatus"]
        return status["JobIteration"].get("Index", 0)

    wait_for(lambda: runs() >= 2, "two runs after the first")
    complete = ("service", "ps", "--format", "{{.CurrentState}}", "often")
    wait_for(lambda: docker(*complete).count("Complete") == 2, "two runs are kept")
    # a replicated service, made with no task, is run as swarm-cronjob runs it
    once = ("--replicas", "0", "--restart-condition", "none")
    # or each run would replace the one before it on a machine that needs a second to start it
    once += ("--label", "swarm.cronjob.skip-running=true")
    docker("service", "create", "-d", *LOCAL, *times, *once, "--name", "tick", "busybox", "true")
    wait_for(lambda: any(state.startswith("Complete") for _, _, state in states(docker, "tick")), "a run of a service")
    refused = docker("service", "update", "--label-add", "swarm.cronjob.schedule=never", "often", check=False)
    assert 'service label swarm.cronjob.schedule: "never"' in refused


def test_dockers_deployments_and_updates_leave_scheduled_runs_alone(docker, tmp_path):
    labels = {"swarm.cronjob.enable": "true", "swarm.cronjob.schedule": "@every 24h"}
    modes = {"job": {"mode": "replicated-job"}, "service": {"replicas": 0, "restart_policy": {"condition": "none"}}}

    def deploy(seconds):
        shared = {"image": "busybox", "command": ["sleep", seconds], "stop_grace_period": "0s"}
        services = {name: {**shared, "deploy": {"labels": labels, **mode}} for name, mode in modes.items()}
        (file := tmp_path / "compose.yaml").write_text(json.dumps({"version": "3.9", "services": services}))
        docker("stack", "deploy", "--resolve-image", "never", "-c", str(file), "runs")

    def containers():
        return set(docker("ps", "-q", "--filter", "name=runs_").split())

    deploy("998")
    docker("service", "update", "-d", "--force", "runs_service")
    wait_for(lambda: len(containers()) == 2, "both run")
    before, tasks = containers(), docker("stack", "ps", "--format", "{{.ID}} {{.DesiredState}}", "runs")
    for seconds in ("998", "999"):
        deploy(seconds)
    for name in modes:
        docker("service", "update", "--env-add", "A=1", f"runs_{name}")
        docker("service", "rollback", f"runs_{name}")
    assert (containers(), docker("stack", "ps", "--format", "{{.ID}} {{.DesiredState}}", "runs")) == (before, tasks)
    docker("service", "scale", "-d", "runs_service=0")
    docker("service", "update", "-d", "--force", "runs_job")
    wait_for(lambda: len(now := containers()) == 1 and not now & before, "a person ends one run and starts another")
    docker("stack", "rm", "runs")
