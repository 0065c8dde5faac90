"""What the tests of standby copies ask a lab."""

from __future__ import annotations

from pathlib import Path

import pytest

from shoal.lab.lab import Lab
from shoal.lab.node import LabNode
from shoal.lib.units import parse_time_ns
from tests.system.swarm import get
from tests.waiting import wait_for

needs_btrfs = pytest.mark.skipif(
    "btrfs" not in Path("/proc/filesystems").read_text() or not Path("/dev/loop-control").exists(),
    reason="this kernel has no btrfs or no loop devices",
)


def copy_of(manager: LabNode, node: LabNode, stack: str | None = None) -> dict:
    """Return the standby copy of a node's only stack, or of one; empty if it has none, or there is no leader."""
    status, body = manager.request("GET", "/shoal/standby")
    of_node = (each for each in (body["Copies"] if status == 200 else ()) if each["Node"] == node.name)
    return next((each for each in of_node if stack in (None, each["Stack"])), {})


def wait_for_copy(
    manager: LabNode, node: LabNode, after_ns: int, volumes: int = 1, seconds: float = 120, stack: str | None = None
) -> dict:
    def fresh() -> dict | None:
        copy = copy_of(manager, node, stack)
        is_fresh = copy.get("Time") and parse_time_ns(copy["Time"]) > after_ns
        return copy if is_fresh and len(copy["Volumes"]) >= volumes else None

    return wait_for(fresh, f"{node.name} has a fresh standby copy", seconds)


def fails_over_by_itself(manager: LabNode) -> bool:
    lost = [item for host in get(manager, "/shoal/host-failures") for item in host["Loses"]]
    return any(item["Standby"] and item["Standby"]["IsAutomatic"] for item in lost)


def running_tasks(manager: LabNode, service: str) -> list[dict]:
    service_id = get(manager, f"/services/{service}")["ID"]
    tasks = (task for task in get(manager, "/tasks") if task["ServiceID"] == service_id)
    return [task for task in tasks if task["DesiredState"] == task["Status"]["State"] == "running"]


def home_of(
    lab: Lab, manager: LabNode, service: str, other_than: LabNode | None = None, seconds: float = 120
) -> LabNode:
    """Wait until a service runs on a node that is up, and return that."""

    def found() -> LabNode | None:
        if manager.request("GET", "/shoal/standby")[0] != 200:
            return None
        nodes = [get(manager, f"/nodes/{task['NodeID']}") for task in running_tasks(manager, service)]
        names = [node["Description"]["Hostname"] for node in nodes if node["Status"]["State"] == "ready"]
        return next((lab.node(name) for name in names if other_than is None or name != other_than.name), None)

    return wait_for(found, f"{service} runs", seconds)


def wait_until_down(manager: LabNode, node: LabNode) -> None:
    listing = ("node", "ls", "--format", "{{.Hostname}} {{.Status}}")
    wait_for(lambda: f"{node.name} Down" in manager.docker(*listing, check=False).stdout, f"{node.name} is down", 90)


def findings(manager: LabNode) -> dict[str, str]:
    """Return the texts of the findings about standby copies, by their causes."""
    status = get(manager, "/shoal/status")
    return {each["Cause"]: each["Text"] for each in (*status["Alerts"], *status["Risks"]) if each["Kind"] == "standby"}
