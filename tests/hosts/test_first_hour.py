"""What a new user does first, on machines that have nothing: a lab from a clone, and a swarm from pipx.

They take the last commit, not the working tree.
"""

from __future__ import annotations

import contextlib
import shlex
import subprocess
from pathlib import Path

import pytest

from tests.hosts.conftest import MAKE_IMAGE, PORTS, REPOSITORY, image_or_skip
from tests.hosts.laptop import laptop_for
from tests.hosts.machine import Machine, on_both, two_on_a_wire
from tests.readme import download_wheels, lab_block

pytestmark = [pytest.mark.root, pytest.mark.hosts]

NEW_USER = r"""
echo update_initramfs=no >/etc/initramfs-tools/update-initramfs.conf
useradd -m -s /bin/bash me
echo 'me ALL=NOPASSWD: ALL' >/etc/sudoers.d/me
printf '[global]\nno-index = true\nfind-links = /home/me/wheels\n[install]\ncompile = no\n' >/etc/pip.conf
su - me -c 'tar -xf /srv/files.tar'
"""
SERVICES = """
systemctl --root=/ list-unit-files --state=enabled --no-legend | cut -d ' ' -f 1
systemctl list-units --type=service --state=running --no-legend --plain | cut -d ' ' -f 1 | grep -v 'systemd-\\|getty'
"""
WEB = "shoal service create --detach --no-resolve-image --name web --mode global -p 8888:80 box serve"


def test_an_ordinary_user_goes_from_a_clone_to_a_page(tmp_path: Path) -> None:
    download_wheels(tmp_path / "wheels", "--python-version=3.13", "-r", "requirements.lock")
    subprocess.run(["git", "clone", "-q", "--depth=1", REPOSITORY.as_uri(), tmp_path / "shoal"], check=True)
    subprocess.run(["tar", "-cf", "files.tar", "shoal", "wheels"], cwd=tmp_path, check=True)
    with contextlib.closing(Machine(image_or_skip("trixie", "amd64"))) as machine:
        machine.boot()
        machine.send(tmp_path / "files.tar", "/srv/files.tar")
        machine.run(NEW_USER)
        before = machine.run(SERVICES)
        # one emulated processor is too slow for an election among three managers
        block = lab_block().replace("--managers 3 --workers 2", "--managers 1 --workers 0").replace("m2", "m1")
        said = machine.run(f"su - me -c {shlex.quote(f'set -e; cd shoal; {block}')} </dev/null")
        print(said)
        assert "hello" in said.splitlines()
        assert "no user but root" not in said
        assert machine.run(SERVICES) == before
        machine.wait_for("! pgrep -u me", "the user's processes have ended")


def test_a_swarm_with_an_arm64_host_without_python(tmp_path: Path) -> None:
    with two_on_a_wire((image_or_skip("bookworm"), image_or_skip("bookworm", "arm64")), PORTS) as (one, two):
        # `shoal doctor` wants one; the wire leads nowhere else
        on_both((one, two), lambda machine: machine.run("resolvectl dns eth1 192.0.2.53"))
        laptop = laptop_for(tmp_path, one, two)
        laptop.install_with_pipx(f"git+file://localhost{REPOSITORY}")
        laptop.shoal("fleet", "up", "--manager", "one", "--worker", "two")
        one.run("shoal swarm update --dispatcher-heartbeat 2m")
        two.run("dpkg-deb --fsys-tarfile /srv/packages/busybox-static.deb | tar -xC /usr ./bin/busybox")
        image = MAKE_IMAGE.replace("docker import", "shoal import")
        on_both((one, two), lambda machine: machine.run(image))
        one.run(WEB)
        on_both((one, two), lambda machine: machine.replicas_from_outside(8888, count=2, seconds=900))
        assert two.run("shoal exec $(shoal ps -q) uname -m").strip() == "aarch64"
        two.run("command -v python3", fails=True)
        trusted = "import ssl; assert ssl.create_default_context().get_ca_certs()"
        two.run(f"/opt/shoal/current/bin/python3 -c '{trusted}'")
