"""A node sees the locks that real containers hold in a volume."""

import json

import pytest

from tests.system.daemon import running_daemon
from tests.system.swarm import get, init_swarm

pytestmark = [pytest.mark.root, pytest.mark.ci]

# the lock is held by a child of the first process
HOLDS = "sh -c 'exec 9>/held/lock; flock -s 9; touch /tmp/ready; sleep 9999' & wait"
UPLOADS = "touch /tmp/ready; while :; do flock /uploads/$RANDOM sleep 1; done"


def test_a_lasting_lock_counts_and_those_of_uploads_do_not(tmp_path):
    def service(name, script):
        check = {"test": "test -e /tmp/ready", "interval": "0.2s", "start_period": "1m", "start_interval": "0.2s"}
        command = ["sh", "-c", script.replace("$", "$$")]
        settings = {"image": "busybox", "init": True, "command": command, "healthcheck": check}
        return settings | {"volumes": [f"{name}:/{name}"], "deploy": {"replicas": 2}}

    services = {"held": service("held", HOLDS), "uploads": service("uploads", UPLOADS)}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"held": {}, "uploads": {}}}))
    with running_daemon() as daemon:
        init_swarm(daemon)
        daemon.shoal("deploy", "-c", str(tmp_path / "compose.yaml"), "--resolve-image", "never", "shop")
        kinds = {each["Name"]: each["Holds"] for each in get(daemon, "/shoal/volumes")}
    assert kinds == {"shop_held": "other", "shop_uploads": "files"}
