"""A provider's snapshot, for which QEMU's guest agent freezes all filesystems, doesn't hang a host with a pool."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest

from tests.hosts.conftest import MAKE_IMAGE, image_or_skip
from tests.hosts.machine import CannotBoot, Machine

pytestmark = [pytest.mark.root, pytest.mark.hosts]
INSTALL = """
apt-get update -qq
apt-get install -y -qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
  /root/shoal.deb busybox-static btrfs-progs rsync python3 qemu-guest-agent </dev/null
systemd-run --quiet qemu-ga --method unix-listen --path /run/agent.sock --statedir /run
"""
# One program does both, since nobody can log in between them. It prints how many filesystems each has reached.
FREEZE_AND_THAW = """
python3 - <<'EOF'
import json, socket
with socket.socket(socket.AF_UNIX) as agent:
    agent.connect("/run/agent.sock")
    agent.settimeout(120)
    answers = agent.makefile()
    for step in ("freeze", "thaw"):
        agent.sendall(json.dumps({"execute": f"guest-fsfreeze-{step}"}).encode())
        print(json.loads(answers.readline())["return"])
EOF
"""
SERVICE = "shoal service create --detach --no-resolve-image --stop-signal SIGKILL"
WRITER = "while :; do dd if=/dev/zero of=/data/pages bs=64k count=16 2>/dev/null; echo >>/data/rows; sleep 1; done"
POOL_IS_LAST = "grep -E ' - (ext4|btrfs) ' /proc/self/mountinfo | tail -1 | grep btrfs"
DATA = "/var/lib/shoal/volumes/data/_data"
POOL_MEGABYTES = "$(du -m /var/lib/shoal/pool/pool.img | cut -f1)"


def survives_a_freeze(machine: Machine) -> None:
    machine.wait_for(POOL_IS_LAST, "the pool has the last mount")
    assert machine.run(FREEZE_AND_THAW).split() == ["2", "2"]
    rows = int(machine.run(f"wc -l <{DATA}/rows"))
    machine.wait_for(f"[ $(wc -l <{DATA}/rows) -gt {rows} ]", "the task goes on writing")


def test_a_host_goes_on_after_a_freeze_and_its_pool_shrinks(package: Path) -> None:
    with contextlib.closing(Machine(image_or_skip("bookworm", "amd64"))) as machine:
        try:
            machine.boot()
        except CannotBoot as error:
            pytest.skip(f"the machine does not boot: {error}")
        machine.send(package, "/root/shoal.deb")
        machine.run(INSTALL)
        machine.run(MAKE_IMAGE.replace("docker import", "shoal image import"))
        machine.run("shoal swarm init --advertise-addr 10.0.2.15; shoal swarm update --standby; mkdir /srv/media")
        machine.run(f"{SERVICE} --name db --mount src=data,dst=/data box sh -c '{WRITER}'")
        machine.wait_for(f"[ -s {DATA}/rows ] && stat -f -c %T {DATA} | grep btrfs", "the task writes to the pool", 900)

        bound = "src=media,dst=/media,volume-opt=type=none,volume-opt=o=bind,volume-opt=device=/srv/media"
        machine.run(f"{SERVICE} --name web --mount {bound} box sleep 9999")
        machine.wait_for("grep volumes/media /proc/self/mountinfo", "Shoal has mounted the disk again", 900)
        survives_a_freeze(machine)
        machine.run("mount --bind /srv/media /mnt")
        survives_a_freeze(machine)

        # the oldest kernel that the tests have
        machine.run(f"fallocate -l 1500M {DATA}/logs")
        machine.wait_for(f"[ {POOL_MEGABYTES} -gt 3400 ]", "the pool has grown")
        machine.run(f"rm {DATA}/logs")
        machine.wait_for(f"[ {POOL_MEGABYTES} -lt 2800 ]", "the pool has shrunk")
