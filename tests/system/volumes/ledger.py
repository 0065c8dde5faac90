"""A service that writes down every start and stop in its volume, and ways to look at it from outside."""

from __future__ import annotations

import json
from pathlib import Path

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from tests.system.lab import nodes
from tests.system.swarm import get, running
from tests.waiting import wait_for

QUICK = ("--detach", "--no-resolve-image", "--update-monitor", "100ms", "--restart-delay", "0s")
WRITER = "trap 'echo end >>/data/log; exit' TERM; echo start >>/data/log; sleep 9999 & wait"


def create_db(manager: LabNode, *flags: str, name: str = "db", volume: str = "data", script: str = WRITER) -> dict:
    """Create the service, and return its task once that has written to the volume."""
    mount = ("--mount", f"src={volume},dst=/data,volume-label=owner=tests")
    manager.shoal("service", "create", *QUICK, "--name", name, *mount, *flags, "busybox", "sh", "-c", script)
    return task_of(manager, name)


def task_of(manager: LabNode, name: str = "db", other_than: dict | None = None) -> dict:
    def look() -> list[dict]:
        tasks = running(manager, get(manager, f"/services/{name}")["ID"])
        return [task for task in tasks if other_than is None or task["ID"] != other_than["ID"]]

    return wait_for(look, f"a task of {name} runs", 60)[0]


def node_of(lab: Lab, manager: LabNode, task: dict) -> LabNode:
    return lab.node(nodes(manager)[task["NodeID"]]["Description"]["Hostname"])


def files_of(node: LabNode, volume: str = "data") -> Path:
    return node.data_root / "volumes" / volume / "_data"


def wait_for_log(node: LabNode, lines: list[str], volume: str = "data") -> None:
    path = files_of(node, volume) / "log"
    try:
        wait_for(lambda: path.exists() and path.read_text().split() == lines, f"the log on {node.name} is {lines}")
    except BaseException:
        print(path.read_text() if path.exists() else "there is no log")
        raise


def listed(manager: LabNode, volume: str = "data") -> list[dict]:
    lines = manager.shoal("volume", "ls", "--swarm", "--format", "json").stdout.splitlines()
    return [row for row in map(json.loads, lines) if row["Name"] == volume]


def refusal(manager: LabNode, *words: str) -> str:
    done = manager.shoal(*words, check=False)
    assert done.returncode == 1, done.stdout + done.stderr
    return done.stderr


def findings(manager: LabNode, check: str) -> list[tuple[str, str]]:
    found = get(manager, "/shoal/doctor")["Findings"]
    return [(each["Level"], each["Text"]) for each in found if each["Check"].startswith(check)]


def create_repository(manager: LabNode, name: str, address: object, password: str = "it's $ecret", **more: str) -> str:
    """Create the secret of a repository, and return its text."""
    values = {"RESTIC_REPOSITORY": address, "RESTIC_PASSWORD": password, **more}
    text = "".join(f"{variable}={value}\n" for variable, value in values.items())
    manager.docker("secret", "create", name, "-", input=text)
    return text
