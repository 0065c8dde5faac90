"""The ports and VXLAN ids that a swarm chooses, and changes."""

from __future__ import annotations

import pytest

from shoal.lab.node import LabNode
from tests.system.daemon import wait_for
from tests.system.lab import running_lab
from tests.system.swarm import create, get, running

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
