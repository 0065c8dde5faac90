"""The production tutorial on a host that is made like a cloud's Ubuntu, with the real bundle; then that host's nights.

One host stands for the tutorial's three, which two emulated processors can't carry. It has no way out, so the images
are stand-ins, the bucket is a directory, and the certificate comes from the swarm's own authority.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from shoal.daemon.settings.values import Settings
from tests.doubles import buildkit
from tests.hosts.image import cloud_image
from tests.hosts.laptop import laptop_for
from tests.hosts.machine import Machine
from tests.hosts.unpacked_bundle import MOUNT, disk_with_bundle
from tests.system.fleet.tutorial import run_tutorial, tutorial_script
from tests.system.status import webhook_receiver
from tests.waiting import wait_for

BUILDKITD = shutil.which("buildkitd")
pytestmark = pytest.mark.root
MAKE_BUILDKIT_IMAGE = f"""cd /srv/buildkit; chmod +x usr/bin/buildkitd; mkdir -p tmp run etc sbin
cp --parents -L $(command -v runc) $(ldd $(command -v runc) | grep -o '/[^ ]*') .
tar -c . | shoal image import --change 'ENTRYPOINT ["buildkitd"]' - {Settings().buildkit_image}"""
USE_SMALL_BUILDKIT = """cat >/usr/local/bin/buildkitd <<'END'
#!/bin/sh
exec /opt/shoal/current/bin/python3 /srv/buildkit.py "$@"
END
chmod +x /usr/local/bin/buildkitd"""
NIGHTS = (
    "netplan apply",
    "DEBIAN_FRONTEND=noninteractive apt-get install -y --reinstall libc6 libssl3t64 </dev/null",
    "sysctl --system; systemctl restart systemd-sysctl",
)
TASKS = "shoal stack ps -q shop | sort; shoal service ps -q plain"
ERRORS = "journalctl -u shoald -p err --no-pager -q"
DAEMON = "systemctl show -p MainPID shoald"


@contextlib.contextmanager
def cloud_machine(second_disk: Path | None = None) -> Iterator[Machine]:
    with contextlib.closing(Machine(cloud_image(), "a", ports=(443, 8888), second_disk=second_disk)) as booted:
        booted.boot()
        assert "nocloud" in booted.run("cloud-init status --wait --long || true").lower()
        yield booted


@pytest.fixture
def machine() -> Iterator[Machine]:
    with cloud_machine() as booted:
        yield booted


@pytest.fixture
def prepared_machine(tmp_path: Path) -> Iterator[Machine]:
    """It has the bundle unpacked, if this machine can do that for it."""
    disk = disk_with_bundle(tmp_path) if os.uname().machine == "x86_64" else None
    with cloud_machine(disk) as booted:
        if disk:
            booted.run(MOUNT)
        yield booted


def follow_the_tutorial(machine: Machine, folder: Path, prepare_builder: str) -> None:
    """`prepare_builder`: runs on the host once it has Shoal."""
    laptop = laptop_for(folder, machine)
    assert 'as the user "ubuntu"' in laptop.shoal("fleet", "up", "--manager", "root@a", fails=True)
    machine.run("mkdir -p /srv/bucket")
    machine.send(Path(webhook_receiver.__file__), "/srv/receiver.py")
    machine.run("systemd-run python3 /srv/receiver.py /srv")
    (folder / "prepare").write_text(prepare_builder)
    site = f"127.0.0.1:{machine.port_of(443)}"
    script = tutorial_script("A=a LOGIN=ubuntu BUCKET=/srv/bucket", site, "ssh ubuntu@a sudo sh -e <prepare")
    run_tutorial(re.sub(r"( --manager |,ssh://)\$LOGIN@\$[BC]", "", script), laptop, folder)


def ask_site(machine: Machine) -> str:
    to_host = f"--connect-to shop.test:443:127.0.0.1:{machine.port_of(443)}"
    words = f"curl -ksS -m 60 --noproxy * {to_host} https://shop.test/".split()
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


def pass_nights(machine: Machine) -> list[tuple[str, str]]:
    """Return what a client outside was answered meanwhile, by the route and by a published port."""
    answers, is_over = [], threading.Event()

    def ask() -> None:
        while not is_over.wait(0.2):
            answers.append((ask_site(machine), machine.answer_from_outside(8888)))

    with ThreadPoolExecutor(1) as pool:
        asking = pool.submit(ask)
        try:
            for night in NIGHTS:
                print(machine.run(night))
                wanted = len(answers) + 30
                wait_for(lambda wanted=wanted: len(answers) > wanted, "requests go on", 600)
                print(night, len(answers), set(answers))
        finally:
            is_over.set()
            asking.result()
    return answers


def test_the_tutorial_the_firewall_and_a_reboot(prepared_machine: Machine, tmp_path: Path) -> None:
    machine = prepared_machine
    machine.send(Path(buildkit.__file__), "/srv/buildkit.py")
    follow_the_tutorial(machine, tmp_path, USE_SMALL_BUILDKIT)
    machine.reboot()
    wait_for(lambda: ask_site(machine) == "Welcome\n", "the site is back", 900)
    assert "policy drop" in machine.run("nft list table inet fleet")
    assert machine.run(ERRORS) == ""


@pytest.mark.hosts
@pytest.mark.skipif(not BUILDKITD, reason="there is no BuildKit on the PATH")
def test_a_real_buildkit_and_the_hosts_own_updates(machine: Machine, tmp_path: Path) -> None:
    machine.run("mkdir -p /srv/buildkit/usr/bin")
    machine.send(Path(BUILDKITD), "/srv/buildkit/usr/bin/buildkitd")
    follow_the_tutorial(machine, tmp_path, MAKE_BUILDKIT_IMAGE)
    step = r"FROM busybox\nRUN grep shoal-default /proc/self/attr/current\n"
    machine.run(f"mkdir /srv/step; cd /srv/step; printf '{step}' >Dockerfile")
    machine.run("cd /srv/step; echo 'services: {step: {build: .}}' >compose.yaml; shoal stack build step")
    machine.run("shoal service create -q --no-resolve-image --name plain -p 8888:80 busybox httpd -f -h /www")
    tasks, daemon = machine.run(TASKS), machine.run(DAEMON)
    assert set(pass_nights(machine)) == {("Welcome\n", "hello\n")}
    assert machine.run(TASKS) == tasks
    assert machine.run(DAEMON) != daemon, "needrestart has restarted it"
    assert machine.run(ERRORS) == ""
