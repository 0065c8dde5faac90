"""Real tasks stay with their volumes, and users are told when they don't."""

from __future__ import annotations

import json
import time

import pytest

from tests.system.dashboard.browser import Page, environment, open_browser, running_dashboard
from tests.system.lab import node_id, running_lab
from tests.system.swarm import get, running, tasks_of
from tests.waiting import wait_for

pytestmark = pytest.mark.root

# the last release in which tasks did not stay with their data
QUICK = ("--detach", "--no-resolve-image", "--update-monitor", "100ms", "--restart-delay", "0s")
# notes each start and end in its volume, and takes a moment to stop
WRITER = "echo start >>/data/log; trap 'sleep 1; echo end >>/data/log; exit' TERM; sleep 999 & wait"


def create_db(manager, *flags: str) -> str:
    mount = ("--mount", "src=data,dst=/data", "--constraint", "node.role==worker")
    made = manager.docker("service", "create", *QUICK, "--name", "db", *mount, *flags, "busybox", "sh", "-c", WRITER)
    return made.stdout.strip()


def next_task(manager, service: str, *earlier):
    known = {task["ID"] for task in earlier}
    return wait_for(lambda: [task for task in running(manager, service) if task["ID"] not in known], "a task runs", 60)[
        0
    ]


def node_of(lab, task):
    return next(node for node in lab.nodes if node.daemon is not None and node_id(node) == task["NodeID"])


def log_of(lab, task) -> list[str]:
    container = task["Status"]["ContainerStatus"]["ContainerID"]
    return node_of(lab, task).docker("exec", container, "cat", "/data/log").stdout.split()


def said(manager) -> str:
    return manager.docker("service", "ps", "--no-trunc", "--format", "{{.Error}}", "db").stdout


def findings(manager, level: str) -> list[str]:
    found = get(manager, "/shoal/doctor")["Findings"]
    return [each["Text"] for each in found if each["Check"].startswith("data of db") and each["Level"] == level]


def test_a_task_returns_to_its_volume_and_waits_for_it():
    with running_lab(1, 2) as lab:
        m1 = lab.node("m1")
        db = create_db(m1)
        first = next_task(m1, db)
        home = node_of(lab, first)
        m1.docker("service", "update", *QUICK, "--force", "db")
        second = next_task(m1, db, first)
        m1.docker("service", "rm", "db")
        db = create_db(m1)
        third = next_task(m1, db)
        assert second["NodeID"] == third["NodeID"] == first["NodeID"]
        assert log_of(lab, third) == ["start", "end", "start", "end", "start"]

        home.kill_daemon()
        wait_for(lambda: f"waits for node {home.name}, which has its volume data but is down" in said(m1), "it waits")
        home.start()
        wait_for(lambda: [task["ID"] for task in tasks_of(m1, db)] == [third["ID"]], "the node keeps its task")

        m1.shoal("service", "update", "--detach", "--no-resolve-image", "--on-drain", "wait", "db")
        m1.docker("node", "update", "--availability", "drain", home.name)
        wait_for(lambda: "but is drained" in said(m1), "it waits")
        m1.shoal("service", "update", "--detach", "--no-resolve-image", "--stateful=false", "db")
        moved = next_task(m1, db, third)
        assert log_of(lab, moved) == ["start"]
        notice = f"started without the data of volume data: the data is on node {home.name}"
        assert notice in said(m1)
        events = m1.docker(
            "events", "--since", "1", "--until", str(time.time()), "--filter", "type=service", "--format", "json"
        )
        told = [json.loads(line)["Actor"]["Attributes"].get("data") for line in events.stdout.splitlines()]
        assert list(filter(None, told)) == [notice]
        wait_for(lambda: f"is on node {home.name}" in "".join(findings(m1, "problem")), "the doctor says it")
        with running_dashboard(environment(lab)) as address, open_browser() as driver:
            driver.get(address)
            for place in (".node .notice", "#attention [data-alert=data]", "[data-entry=without-data]"):
                Page(driver).find(place, notice)
