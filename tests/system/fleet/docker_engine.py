"""A real Docker Engine on a host in namespaces. The distribution's package is only unpacked, never installed."""

from __future__ import annotations

import contextlib
import os
import secrets
import subprocess
import tempfile
from pathlib import Path

from tests.system.daemon import REPOSITORY
from tests.system.fleet.hosts import Host

UNPACK = """
apt-get -qq download docker.io containerd || { apt-get -qq update; apt-get -qq download docker.io containerd; }
for package in *.deb; do dpkg-deb --extract $package root; done
mkdir programs; mv root/usr/*bin/docker[d-]* root/usr/bin/containerd* programs
"""
# links, as a rename doesn't cross mounts
PREPARE = """
cd {root}; mkdir -p docker etc etc-work opt opt-work /run/docker /run/containerd
mount -t overlay -o lowerdir=/etc,upperdir=$PWD/etc,workdir=$PWD/etc-work overlay /etc
mount -t overlay -o lowerdir=/opt,upperdir=$PWD/opt,workdir=$PWD/opt-work overlay /opt
cp /run/hosts /etc/hosts; ln -s $(command -v tini-static) bin/docker-init
mount -t tmpfs tmpfs /var/lib; ln -s $PWD/docker /var/lib/docker; ln -s /var/tmp /var/lib/shoal
"""
# Its own process ids let one signal end the engine with its containers, and its own /run/docker goes with them.
# Below a mount that is not shared, dockerd mounts its data root on itself, and no rename could leave that mount.
START = """
cd {root}; rm -f /run/docker.pid /run/docker.sock
export PATH={programs}:$PATH DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1
setsid unshare --mount-proc --pid --kill-child sh -ec '
  mount -t tmpfs tmpfs /run/docker; mount -t tmpfs tmpfs /run/containerd
  exec tini -- dockerd --config-file /run/no-settings --exec-opt native.cgroupdriver=cgroupfs --cgroup-parent /{cgroup}
' </dev/null >>dockerd.log 2>&1 &
echo $! >/run/engine.pid
until docker version >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done
"""
KILL = """
read outer </run/engine.pid
kill -9 $(cat /proc/$outer/task/$outer/children); tail --pid $outer -s 0.1 -f /dev/null
"""
IMPORT_BUSYBOX = """
cd {root}; mkdir -p image/bin image/www image/tmp image/etc; echo hello >image/www/index.html
cp $(command -v busybox) image/bin; chroot image /bin/busybox --install -s /bin
tar -cC image . | docker import - busybox
"""


def docker_programs() -> Path:
    folder = REPOSITORY / ".cache" / "docker-engine"
    if not folder.exists():
        folder.parent.mkdir(exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder.parent) as scratch:
            subprocess.run(["sh", "-ec", UNPACK], cwd=scratch, check=True)
            # another process may have been faster
            with contextlib.suppress(OSError):
                Path(scratch, "programs").rename(folder)
    return folder


class DockerEngine:
    """`data_root`: as the tests see it, from outside the host."""

    def __init__(self, host: Host) -> None:
        self._host, self._cgroup = host, f"docker-{secrets.token_hex(4)}"
        self.data_root = host.root / "docker"

    def install(self) -> None:
        """Start it for the first time, and give it the image busybox."""
        self._host.run(PREPARE.format(root=self._host.root) + "echo {} >/run/no-settings")
        self.start()
        self._host.run(IMPORT_BUSYBOX.format(root=self._host.root))

    def start(self) -> None:
        self._host.run(START.format(root=self._host.root, programs=docker_programs(), cgroup=self._cgroup))

    def kill(self) -> None:
        """End dockerd, containerd and all their containers at once. Shoal goes on."""
        self._host.run(KILL)

    def remove_cgroups(self) -> None:
        """Call this after the host has ended."""
        cgroups = Path("/sys/fs/cgroup")
        for top in {each.resolve() for each in (*cgroups.glob(self._cgroup), *cgroups.glob(f"*/{self._cgroup}"))}:
            for directory, _, _ in os.walk(top, topdown=False):
                Path(directory).rmdir()
