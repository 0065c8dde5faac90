"""Nothing waits for the disk on the event loop, where a slow disk would delay heartbeats and every request."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.system.daemon import REPOSITORY
from tests.system.lab import running_lab
from tests.system.releases import all_are_well
from tests.system.swarm import create, get, running
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def test_in_the_life_of_a_swarm(tmp_path):
    (tmp_path / "passphrase").write_text("correct horse\n")
    backup = ("--passphrase-file", str(tmp_path / "passphrase"), str(tmp_path / "backup"))
    watching = {"PYTHONPATH": f"{REPOSITORY / 'src'}:{Path(__file__).with_name('disk_waits')}"}
    with running_lab(1, 1, environment=watching) as lab:
        manager, worker = lab.nodes
        for command in (
            "network create --driver overlay --attachable --opt encrypted secure",
            "network create --ipv6 --subnet fd00:1::/64 local",
            "volume create data",
            "run -d --name box --network local -v data:/data -v /anonymous -p 8081:80 busybox sleep 999",
            "network connect secure box",
            "rename box renamed",
            "update --pids-limit 50 renamed",
            "commit renamed committed",
            "restart -t 0 renamed",
            "tag committed tagged",
            f"save -o {tmp_path}/image.tar tagged",
            "rmi tagged committed",
            f"load -i {tmp_path}/image.tar",
            "rm -fv renamed",
            "system prune --force --volumes",
            "network create --driver overlay --opt encrypted backend",
            "node promote w1",
        ):
            manager.docker(*command.split())
        service = create(manager, "web", ["sleep", "999"], replicas=2, Networks=[{"Target": "backend"}])
        wait_for(lambda: len(running(manager, service)) == 2, "they run", 60)
        wait_for(lambda: get(worker, "/info")["Swarm"]["ControlAvailable"] and all_are_well(manager), "promoted", 30)
        manager.docker("swarm", "ca", "--rotate", "--quiet")
        manager.docker("swarm", "update", "--autolock")
        unlock_key = get(worker, "/swarm/unlockkey")["UnlockKey"]
        worker.restart()
        worker.docker("swarm", "unlock", input=unlock_key)
        manager.docker("swarm", "update", "--autolock=false")
        manager.docker("node", "demote", "w1")
        wait_for(lambda: "this node is a worker now" in worker.log(), "demoted", 30)
        worker.docker("swarm", "leave")
        manager.shoal("swarm", "backup", *backup)
        manager.docker("swarm", "init", "--force-new-cluster")
        manager.docker("swarm", "leave", "--force")
        manager.shoal("swarm", "restore", *backup)
        for node in lab.nodes:
            assert "disk waits are watched" in node.log()
        waits = {line for node in lab.nodes for line in node.log().splitlines() if line.startswith("waits on the loop")}
    # before the daemon serves anything
    waits = {line for line in waits if not line.endswith(" in _serve")}
    assert not waits, "\n".join(sorted(waits))
