"""A service with data moves from a real Docker Swarm on one host to Shoal, and back. `test_migrate.py` has the faults.

Debian's Docker is only unpacked, and runs inside the host's namespaces, which have no way out.
"""

from __future__ import annotations

import os
import secrets
import shlex
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.system.fleet.docker_hosts import customer
from tests.system.fleet.hosts import routed, running_hosts
from tests.system.fleet.test_migrate import CREATE, LEDGER, migrate, wait_in_docker

pytestmark = pytest.mark.root

ADDRESS = "10.98.1.2"
UNPACK = """
apt-get -qq download docker.io containerd || { apt-get -qq update; apt-get -qq download docker.io containerd; }
for package in *.deb; do dpkg-deb --extract $package root; done
mkdir programs; mv root/usr/*bin/docker[d-]* root/usr/bin/containerd* programs
"""
DOCKER = """
cd {root}
mkdir docker etc work image image/bin
mount -t overlay -o lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/work overlay /etc
mount -t tmpfs tmpfs /var/lib
mkdir opt opt-work; mount -t overlay -o lowerdir=/opt,upperdir=$PWD/opt,workdir=$PWD/opt-work overlay /opt
ln -s $PWD/docker /var/lib/docker; ln -s /var/tmp /var/lib/shoal
# below a mount that is not shared, dockerd mounts its data root on itself, and no rename could leave it
PATH={programs}:$PATH DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 setsid unshare -m dockerd --config-file daemon.json \\
  --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent /{cgroup} </dev/null >>log 2>&1 &
until docker version >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done
cp $(command -v busybox) image/bin; chroot image /bin/busybox --install -s /bin
tar -cC image . | docker import - busybox
docker swarm init --advertise-addr {address}
"""


def docker_programs():
    folder = Path(__file__).parents[3] / ".cache" / "docker-engine"
    if not folder.exists():
        with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
            subprocess.run(["sh", "-ec", UNPACK], cwd=scratch, check=True)
            Path(scratch, "programs").rename(folder)
    return folder


@pytest.fixture
def hosts():
    programs, cgroup = docker_programs(), f"docker-{secrets.token_hex(4)}"
    try:
        with (
            routed({"p1": ADDRESS.removesuffix(".2")}) as namespaces,
            running_hosts(namespaces, {"p1": ADDRESS}) as running,
        ):
            running["p1"].run(DOCKER.format(root=running["p1"].root, programs=programs, cgroup=cgroup, address=ADDRESS))
            running.laptop.environment["SHOAL_FLEET"] = "p1"
            yield running
    finally:
        cgroups = Path("/sys/fs/cgroup")
        for top in {each.resolve() for each in (*cgroups.glob(cgroup), *cgroups.glob(f"*/{cgroup}"))}:
            for directory, _, _ in os.walk(top, topdown=False):
                Path(directory).rmdir()


def test_a_service_moves_and_returns_with_every_acknowledged_write(hosts):
    host = hosts["p1"]
    flags = "--name ledger --mount src=ledger,dst=/data -p published=8082,target=80,mode=host"
    host.run(f"{CREATE} {flags} busybox sh -c {shlex.quote(LEDGER)}")
    wait_in_docker(hosts, "ledger", "1/1")
    migrate(hosts, "prepare", *hosts.package())
    with customer(hosts, "GET", f"http://{ADDRESS}:8082/cgi-bin/add?{{}}") as asked:
        migrate(hosts, "switch", "--force", "ledger")
        assert not host.run("docker ps -q")
        assert host.run(f"curl -fsS --retry 9 --retry-all-errors {ADDRESS}:8082/cgi-bin/add?in-shoal") == "ok"
        migrate(hosts, "back", "ledger")
    written = set(host.run("docker exec $(docker ps -q) cat /data/ledger").split())
    assert asked["acknowledged"]
    assert written >= {"in-shoal", *map(str, asked["acknowledged"])}
