"""Unfinished updates survive the upgrade from Shoal 0.4, whichever version leads meanwhile."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.system.lab import managers_in, running_lab
from tests.system.releases import BEFORE_STAMPS, all_are_well, source_of, upgrade
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.long]
MAX_ELECTIONS = 30
SERVER = "trap 'exit 0' TERM; [ $RELEASE != bad ] || exit 1; sleep 100000 & wait"
# by service: its flags, the release that it is sent, and the state and the releases with which that update stays
UPDATES = {
    "running": (["--update-delay=1h"], "new", "updating", "new old old"),
    "paused": (["--update-order=start-first"], "bad", "paused", "old old old"),
    "canary": (["--label=shoal.update.canary=1"], "new", "paused", "new old old"),
}


def running_tasks(node, name):
    ids = node.docker("service", "ps", "-q", "--filter=desired-state=running", name).stdout.split()
    tasks = json.loads(node.docker("inspect", "--type=task", *ids).stdout) if ids else []
    running = (task for task in tasks if task["Status"]["State"] == "running")
    return {task["ID"]: task["Spec"]["ContainerSpec"]["Env"][0].removeprefix("RELEASE=") for task in running}


def inspect(node, name):
    return json.loads(node.docker("service", "inspect", name).stdout)[0]


def await_state(node, name, state, releases):
    def is_so():
        is_in_state = inspect(node, name).get("UpdateStatus", {}).get("State", "") == state
        return is_in_state and " ".join(sorted(running_tasks(node, name).values())) == releases

    wait_for(is_so, f"{name} is '{state}' with {releases}", 120)


def update(node, name, *flags):
    node.docker("service", "update", "-d", "--no-resolve-image", *flags, name)


def begin_updates(node, prefix):
    for kind, (flags, release, *expected) in UPDATES.items():
        name = f"{prefix}-{kind}"
        settings = ["--name", name, "--replicas=3", "--env=RELEASE=old", *flags]
        node.docker("service", "create", "-q", "--no-resolve-image", *settings, "busybox", "sh", "-c", SERVER)
        update(node, name, f"--env-add=RELEASE={release}")
        await_state(node, name, *expected)


def elect(lab, wanted, upgraded):
    """Restart leaders until one of the `wanted` managers leads."""
    for _ in range(MAX_ELECTIONS):
        wait_for(lambda: all_are_well(lab.node("m1")), "all nodes are ready", 60)
        leader = next(name for name, status in managers_in(lab.node("m1")).items() if status == "Leader")
        if leader in wanted:
            return
        upgrade(lab, lab.node(leader)) if leader in upgraded else lab.node(leader).restart()
    pytest.fail(f"none of {wanted} is elected")


def test_updates_go_on_under_leaders_of_both_versions(tmp_path: Path) -> None:
    with running_lab(3, 0, environment={"PYTHONPATH": str(source_of(BEFORE_STAMPS, tmp_path))}) as lab:
        node, prefixes = lab.node("m1"), ("earlier", "later")
        names = [f"{prefix}-{kind}" for prefix in prefixes for kind in UPDATES]
        begin_updates(node, "earlier")
        before = {name: running_tasks(node, name) for name in names[: len(UPDATES)]}
        upgrade(lab, node)
        elect(lab, {"m1"}, upgraded={"m1"})
        begin_updates(node, "later")
        before |= {name: running_tasks(node, name) for name in names[len(UPDATES) :]}
        for name in names:
            assert inspect(node, name) == inspect(lab.node("m2"), name), "both versions count versions alike"

        elect(lab, {"m2", "m3"}, upgraded={"m1"})
        node.shoal("service", "promote", "-d", "later-canary")
        await_state(node, "later-canary", "completed", "new new new")
        before["later-canary"] = running_tasks(node, "later-canary")
        for name in ("m2", "m3"):
            upgrade(lab, lab.node(name))
            wait_for(lambda: all_are_well(node), "all nodes are ready", 60)
        assert {name: running_tasks(node, name) for name in names} == before

        update(node, "earlier-canary", "--replicas=4")
        await_state(node, "earlier-canary", "paused", "new old old old")
        node.shoal("service", "promote", "-d", "earlier-canary")
        await_state(node, "earlier-canary", "completed", "new new new new")
        for prefix in prefixes:
            update(node, f"{prefix}-running", "--update-delay=0s")
            update(node, f"{prefix}-paused", "--replicas=4")
            await_state(node, f"{prefix}-running", "completed", "new new new")
            await_state(node, f"{prefix}-paused", "paused", "old old old old")
            node.docker("service", "rollback", "-d", f"{prefix}-paused")
            await_state(node, f"{prefix}-paused", "rollback_completed", "old old old")
