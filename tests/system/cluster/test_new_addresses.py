"""Nodes whose addresses change while they run, as by DHCP: their tasks and managers are reached as before."""

from __future__ import annotations

import pytest

from shoal.lab.node import LabNode
from tests.system.lab import node_id, nodes, running_lab
from tests.system.swarm import create, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root
TIMEOUT_SECONDS = 60.0


def move(node: LabNode) -> str:
    """Give a node another address instead of its own, and return it."""
    prefix, _, last = node.address.rpartition(".")
    address = f"{prefix}.{int(last) + 100}"
    script = f"ip addr flush dev eth0 scope global; ip addr add {address}/24 dev eth0"
    node.execute("sh", "-c", script)
    return address


def test_managers_and_workers_move() -> None:
    with running_lab(3, 1) as lab:
        first, _, third, worker = lab.nodes
        third.docker("network", "create", "-d", "overlay", "back")
        everywhere = {"Mode": {"Global": {}}, "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}}
        words = ["httpd", "-f", "-p", "80", "-h", "/etc"]
        service = create(third, "web", words, more=everywhere, Networks=[{"Target": "back"}])
        wait_for(lambda: len(running(third, service)) == 4, "a task on every node")
        # most of the managers at once, and the one that leads among them
        moved = {node_id(node): move(node) for node in (first, lab.nodes[1], worker)}

        def are_known() -> bool:
            found = nodes(third)
            return all(
                found[id_]["Status"]["State"] == "ready"
                and found[id_]["Status"]["Addr"] == address
                and found[id_].get("ManagerStatus", {}).get("Addr", f"{address}:2377") == f"{address}:2377"
                for id_, address in moved.items()
            )

        wait_for(are_known, "the nodes at their new addresses", TIMEOUT_SECONDS)
        wait_for(lambda: len(running(third, service)) == 4, "the tasks of nodes that were down", TIMEOUT_SECONDS)
        task = next(task for task in running(third, service) if task["NodeID"] == node_id(worker))
        other = next(task for task in running(third, service) if task["NodeID"] == node_id(third))
        address = next(
            each["Addresses"][0].partition("/")[0]
            for each in task["NetworksAttachments"]
            if each["Network"]["Spec"]["Name"] == "back"
        )

        def answers(*command: str) -> bool:
            return third.docker("exec", other["ID"], "timeout", "2", *command, check=False).returncode == 0

        wait_for(lambda: answers("wget", "-qO-", f"http://{address}/hostname"), "the worker's task on the overlay")

        def mesh_answers() -> bool:
            url = f"http://{moved[node_id(worker)]}:8080/hostname"
            # each task in its turn
            return all(first.execute("wget", "-qO-", "-T", "2", url, check=False).returncode == 0 for _ in range(8))

        wait_for(mesh_answers, "the routing mesh under the worker's new address")
