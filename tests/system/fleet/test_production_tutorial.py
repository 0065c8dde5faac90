"""The production tutorial, run as printed except for its first block, which has the reader's own values.

The hosts have no way out. So apt, systemctl, BuildKit and the images are stand-ins, the bucket is a directory, and the
certificate comes from the swarm's own authority.
"""

import contextlib
import shlex
import shutil
import subprocess

import pytest

from shoal.lab.image import busybox_archive
from tests.doubles.buildkit import path_with_buildkitd
from tests.system.daemon import write_shoal_program
from tests.system.debian_images import SEARCH_PATH, SETTINGS, root_filesystem
from tests.system.fleet.hosts import routed, running_hosts
from tests.system.status.webhook_receiver import URL, Received
from tests.system.test_docs import DOCS, blocks

SUBNETS = {"a": "10.77.1", "b": "10.77.2", "c": "10.77.3", "laptop": "10.77.4"}
OWN_ETC = """
mkdir /run/upper /run/scratch; cp /run/hosts /run/upper/
mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/scratch overlay /etc
"""


def test_both_languages_have_the_same_commands():
    assert blocks(DOCS / "tutorial" / "production.zh.md") == blocks(DOCS / "tutorial" / "production.md")


def script_for(folder) -> str:
    _, forming, *rest = blocks(DOCS / "tutorial" / "production.md")
    values = f"A=a B=b C=c DOMAIN=shop.test BUCKET={folder}/bucket KEY_ID=x KEY=x WEBHOOK={URL} HEARTBEAT={URL}"
    changes = shlex.join(("--change", "\n".join((SEARCH_PATH, *SETTINGS["postgres:17"]))))
    images = f"shoal image import busybox.tar busybox; shoal image import {changes} {root_filesystem()} postgres:17"
    curl = f"--silent --noproxy '*' --cacert <(shoal route authority) --resolve shop.test:443:{SUBNETS['b']}.2"
    # `doctor` may object to what other tests' daemons leave in this kernel; the next commands show a real failure
    lines = [values, f'curl() (command curl {curl} "$@")', forming, "set -euxo pipefail", images, *rest]
    return "\n".join(lines)


@pytest.mark.root
@pytest.mark.long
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
        (tmp_path / "busybox.tar").write_bytes(busybox_archive())
        write_shoal_program(hosts.laptop.directory)
        subprocess.run(
            ["nsenter", f"--net=/run/netns/{outside}", "bash", "-c", script_for(tmp_path)],
            cwd=tmp_path,
            env=hosts.laptop.environment | {"DOCKER_BUILDKIT": "0"},
            stdin=subprocess.DEVNULL,
            timeout=1200,
            check=True,
        )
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
    assert (tmp_path / "shop" / "web" / "index.html").read_text() == "Welcome\n"
