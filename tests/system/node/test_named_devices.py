"""Containers and services get devices that files of the node describe."""

import json

import pytest

from tests.system.daemon import running_daemon
from tests.waiting import wait_for

pytestmark = pytest.mark.root

GPU = {
    "cdiVersion": "0.6.0",
    "kind": "nvidia.com/gpu",
    "devices": [{"name": "all", "containerEdits": {"deviceNodes": [{"path": "/dev/gpu0", "hostPath": "/dev/zero"}]}}],
    "containerEdits": {
        "env": ["GPUS=some"],
        "hooks": [{"hookName": "createContainer", "path": "/bin/sh", "args": ["sh", "-c", "exit 0"]}],
    },
}
USES_GPU = ("busybox", "sh", "-c", "head -c 3 /dev/gpu0 | wc -c; echo $GPUS; sleep 1000")


def test_gpus(tmp_path):
    with running_daemon("--cdi-spec-dir", str(tmp_path)) as daemon:
        daemon.import_busybox()
        assert "describes a GPU" in daemon.docker("run", "--gpus", "all", "busybox", "true", check=False).stderr
        (tmp_path / "gpu.json").write_text(json.dumps(GPU))
        info = daemon.request("GET", "/info")[1]
        assert info["DiscoveredDevices"] == [{"Source": "cdi", "ID": "nvidia.com/gpu=all"}]
        for number, flags in enumerate((("--gpus", "all"), ("--device", "nvidia.com/gpu=all"))):
            daemon.docker("run", "-d", "--name", f"c{number}", *flags, *USES_GPU)
            wait_for(lambda name=f"c{number}": daemon.docker("logs", name).stdout == "3\nsome\n", "it uses the GPU")
        daemon.docker("swarm", "init", "--advertise-addr", "127.0.0.1")
        words = ("--detach", "--no-resolve-image", "--label", "shoal.devices=gpu=all", "--name", "web")
        daemon.docker("service", "create", *words, *USES_GPU)
        wait_for(
            lambda: daemon.docker("service", "logs", "--raw", "web").stdout == "3\nsome\n", "the service does, too"
        )
