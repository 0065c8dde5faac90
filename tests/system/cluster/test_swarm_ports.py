"""The ports and VXLAN ids that a swarm chooses, and changes."""

from __future__ import annotations

import pytest

from shoal.lab.node import LabNode
from tests.system.lab import running_lab
from tests.system.releases import all_are_well
from tests.system.swarm import create, get, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def test_a_swarm_with_vxlan_ids_of_its_own_shares_the_udp_port() -> None:
    with running_lab(1, 1) as lab:
        manager, worker = lab.nodes
        for node in (worker, manager):
            node.docker("swarm", "leave", "--force")
            # as a Docker Swarm's mesh and first network
            for vni in ("4096", "4097"):
                node.execute("ip", "link", "add", f"other{vni}", "up", "type", "vxlan", "id", vni, "dstport", "4789")
        assert "from 1 to" in manager.shoal("swarm", "init", "--first-vxlan-id", "16777216", check=False).stderr
        manager.shoal("swarm", "init", "--advertise-addr", manager.address, "--first-vxlan-id", "1000000")
        worker.docker("swarm", "join", "--token", get(manager, "/swarm")["JoinTokens"]["Worker"], manager.address)
        manager.docker("network", "create", "-d", "overlay", "--attachable", "back")
        flags = ("--name", "web", "-p", "8080:80", "--network", "back", "--constraint", "node.role==worker")
        manager.shoal("service", "create", *flags, "busybox", "sh", "-c", "echo hello >/tmp/index.html; httpd -fh /tmp")
        ask = ("curl", "-sm", "2", "127.0.0.1:8080")
        wait_for(lambda: manager.execute(*ask, check=False).stdout == "hello\n", "the mesh leads to the worker", 30)
        assert manager.docker("run", "--rm", "--network", "back", "busybox", "wget", "-qO-", "web").stdout == "hello\n"


def listens(node: LabNode, port: int) -> bool:
    return bool(node.execute("ss", "-Hltn", f"sport = {port}").stdout)


def test_managers_move_to_another_port_and_lose_no_node() -> None:
    with running_lab(2, 1) as lab:
        leader, follower, worker = lab.nodes
        service = create(leader, "web", ["sleep", "999"], replicas=3)
        wait_for(lambda: len(running(leader, service)) == 3, "they run", 60)
        tasks = {task["ID"] for task in running(leader, service)}
        assert "not a swarm manager" in worker.shoal("swarm", "listen", "2400", check=False).stderr
        assert "from 1 to 65535" in leader.shoal("swarm", "listen", "70000", check=False).stderr
        wall = "table inet wall { chain out { type filter hook output priority 0; tcp dport 2400 reject; }; }"
        worker.execute("nft", wall)
        refusal = leader.shoal("swarm", "listen", "2400", check=False).stderr
        assert "stays on port 2377: node w1: it can't connect" in refusal
        assert not listens(leader, 2400)
        worker.execute("nft", "delete table inet wall")
        for manager in (follower, leader, leader):
            manager.shoal("swarm", "listen", "2400")
            assert (listens(manager, 2377), listens(manager, 2400)) == (False, True)
        # only the new port brings them together again
        for node in (worker, follower, leader):
            node.restart()
        wait_for(lambda: all_are_well(leader), "all are back", 60)
        create(follower, "other", ["sleep", "999"], replicas=1)
        assert {task["ID"] for task in running(leader, service)} == tasks
        assert f"{leader.address}:2400" in leader.docker("swarm", "join-token", "worker").stdout
