"""A node sees the locks that real containers hold in a volume."""

import json

import pytest

from tests.system.daemon import running_daemon
from tests.system.debian_images import import_stand_in
from tests.system.swarm import get, init_swarm

pytestmark = pytest.mark.root

# the lock is held by a child of the first process
HOLDS = "file = open('/held/lock', 'w'); fcntl.flock(file, fcntl.LOCK_SH); open('/tmp/ready', 'w'); time.sleep(9999)"
UPLOADS = """open('/tmp/ready', 'w')
while True:
    with open(f'/uploads/{time.time()}', 'w') as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        time.sleep(1)
"""


def test_a_lasting_lock_counts_and_those_of_uploads_do_not(tmp_path):
    def service(name, script):
        check = {"test": "test -e /tmp/ready", "interval": "0.2s", "start_period": "1m", "start_interval": "0.2s"}
        command = ["python3", "-c", f"import fcntl, time\n{script}"]
        settings = {"image": "python:3.13", "init": True, "command": command, "healthcheck": check}
        return settings | {"volumes": [f"{name}:/{name}"], "deploy": {"replicas": 2}}

    services = {"held": service("held", HOLDS), "uploads": service("uploads", UPLOADS)}
    (tmp_path / "compose.yaml").write_text(json.dumps({"services": services, "volumes": {"held": {}, "uploads": {}}}))
    with running_daemon() as daemon:
        init_swarm(daemon)
        import_stand_in(daemon, "python:3.13")
        daemon.shoal("deploy", "-c", str(tmp_path / "compose.yaml"), "--resolve-image", "never", "shop")
        kinds = {each["Name"]: each["Holds"] for each in get(daemon, "/shoal/volumes")}
    assert kinds == {"shop_held": "other", "shop_uploads": "files"}
