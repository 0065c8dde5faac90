"""The production tutorial on three hosts.

The hosts have no way out. So apt, systemctl, BuildKit and the images are stand-ins, the bucket is a directory, and the
certificate comes from the swarm's own authority.
"""

import contextlib
import shutil
import subprocess

import pytest

from tests.doubles.buildkit import path_with_buildkitd
from tests.system.fleet.hosts import OWN_ETC, routed, running_hosts
from tests.system.fleet.tutorial import run_tutorial, tutorial_script
from tests.system.status.webhook_receiver import Received
from tests.system.test_docs import DOCS, blocks

SUBNETS = {"a": "10.77.1", "b": "10.77.2", "c": "10.77.3", "laptop": "10.77.4"}


def test_both_languages_have_the_same_commands():
    assert blocks(DOCS / "tutorial" / "production.zh.md") == blocks(DOCS / "tutorial" / "production.md")


@pytest.mark.root
def test_the_production_tutorial(tmp_path):
    received = Received(tmp_path)
    with contextlib.ExitStack() as stack:
        namespaces = dict(stack.enter_context(routed(SUBNETS)))
        outside = namespaces.pop("laptop")
        hosts = stack.enter_context(running_hosts(namespaces, more=dict.fromkeys(namespaces, OWN_ETC)))
        for name, host in hosts.hosts.items():
            path_with_buildkitd(host.root / "bin")
            (host.root / "bin" / "docker").unlink()
            (host.root / "bin" / "systemctl").symlink_to("/bin/true")
            stack.enter_context(received.receiver(["nsenter", f"--net=/run/netns/{namespaces[name]}"]))
        for name in ("dist", "bucket"):
            (tmp_path / name).mkdir()
        shutil.copy(hosts.package()[1], tmp_path / "dist")
        script = tutorial_script(f"A=a B=b C=c LOGIN=root BUCKET={tmp_path}/bucket", f"{SUBNETS['b']}.2:443")
        run_tutorial(script, hosts.laptop, tmp_path, "nsenter", f"--net=/run/netns/{outside}")
        assert [node["ManagerStatus"]["Reachability"] for node in hosts["c"].client.get("/nodes")] == ["reachable"] * 3
        stranger = [
            "nsenter",
            f"--net=/run/netns/{outside}",
            "timeout",
            "2",
            "bash",
            "-c",
            f": </dev/tcp/{SUBNETS['a']}.2/2377",
        ]
        assert subprocess.run(stranger, check=False).returncode == 124
    assert received.messages()
