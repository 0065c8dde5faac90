"""No request is lost: what has begun is finished, and nothing new comes to a task that is to stop."""

import subprocess

import pytest

from tests.system.asking import asking
from tests.waiting import wait_for

pytestmark = pytest.mark.root

SLOW = (
    "mkdir -p /www/cgi-bin; printf '#!/bin/sh\\nsleep 1\\necho\\necho done\\n' > /www/cgi-bin/slow; "
    "chmod +x /www/cgi-bin/slow; "
)
SERVE = "exec httpd -f -p 80 -h /www"
STATE = ("service", "inspect", "--format", "{{with .UpdateStatus}}{{.State}}{{end}}", "web")
LOCAL = ("--no-resolve-image", "-d", "--stop-grace-period", "0s")


def create(docker, *words):
    docker("service", "create", *LOCAL, "--name", "web", "--publish", "8090:80", *words)
    wait_for(lambda: "web 1/1" in docker("service", "ls", "--format", "{{.Name}} {{.Replicas}}"), "web runs")


def begin_slow_request(daemon, seconds=10):
    request = ("curl", "-sS", "--max-time", str(seconds), "http://127.0.0.1:8090/cgi-bin/slow")
    command = ["nsenter", f"--net=/run/netns/{daemon.netns}", *request] if daemon.netns else list(request)
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def scale_down_during_a_request(daemon, docker, label):
    """Return the container, and the request, which ends once the container has the file /answer."""
    waiting = SLOW.replace("sleep 1", "until [ -e /answer ]; do sleep 0.1; done")
    create(docker, "--label", label, "busybox", "sh", "-c", waiting + SERVE)
    container = docker("ps", "-q").strip()
    asked = begin_slow_request(daemon, seconds=99)
    wait_for(lambda: "{slow}" in docker("exec", container, "ps", check=False), "it is at work")
    docker("service", "scale", "-d", "web=0")
    return container, asked


def test_a_request_under_way_is_answered_before_its_task_stops(daemon, docker):
    container, asked = scale_down_during_a_request(daemon, docker, "shoal.drain=1h")
    with pytest.raises(subprocess.TimeoutExpired):
        asked.wait(1)
    docker("exec", container, "touch", "/answer", check=False)
    assert asked.communicate()[0].strip() == "done"


def test_without_draining_a_task_stops_during_its_request(daemon, docker):
    _, asked = scale_down_during_a_request(daemon, docker, "shoal.drain=0")
    with asked:
        try:
            wait_for(lambda: not docker("ps", "-q").strip(), "it has stopped")
        finally:
            asked.kill()


def test_a_changed_limit_applies_to_running_and_to_draining_tasks(daemon, docker):
    create(docker, "--label", "shoal.drain=0", "busybox", "sh", "-c", SLOW.replace("sleep 1", "sleep 99") + SERVE)
    container = docker("ps", "-q").strip()
    docker("service", "update", "-d", "--label-add", "shoal.drain=1h", "web")
    with begin_slow_request(daemon, seconds=99) as asked:
        try:
            wait_for(lambda: "sleep 99\n" in docker("exec", container, "ps", check=False), "it is at work")
            docker("service", "scale", "-d", "web=0")
            with pytest.raises(subprocess.TimeoutExpired):
                asked.wait(1)
            assert docker("ps", "-q").strip() == container
            docker("service", "update", "-d", "--label-add", "shoal.drain=0", "web")
            wait_for(lambda: not docker("ps", "-q").strip(), "it has stopped")
        finally:
            asked.kill()


def test_updates_under_load_fail_no_request(daemon, docker):
    page = "hostname > /www/index.html; "
    # a task without a check counts as running before its program listens
    check = ("--health-cmd", "wget -q -O /dev/null http://127.0.0.1/", "--health-start-period", "20s")
    check += ("--health-start-interval", "0.1s", "--health-interval", "1s")
    words = ("--replicas", "1", "--update-order", "start-first", "--update-delay", "0s", *check)
    create(docker, *words, "busybox", "sh", "-c", page + SERVE)
    docker("service", "scale", "-d", "web=3")
    wait_for(lambda: "web 3/3" in docker("service", "ls", "--format", "{{.Name}} {{.Replicas}}"), "three run")
    with asking(f"/run/netns/{daemon.netns}", "127.0.0.1", 8090) as asked:
        for turn in range(2):
            docker("service", "update", "-d", "--env-add", f"TURN={turn}", "web")
            wait_for(lambda: docker(*STATE).strip() == "completed", "it is updated", 60)
        docker("service", "scale", "-d", "web=1")
        wait_for(lambda: len(docker("ps", "-q").split()) == 1, "one is left", 60)
    assert asked.failures() == []
    assert len(set(asked.texts())) > 3
