"""Disk images of real machines: Debian with its own kernel and systemd, made from the packages that apt finds.

An image is made once for each recipe and kept in the user's cache; machines write nothing to it.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

# beside Debian's base system: what Shoal depends on, and the firewalls and the engine that it lives with
PACKAGES = (
    "linux-image-amd64 initramfs-tools zstd kmod systemd systemd-sysv dbus udev openssh-server iproute2 iputils-ping "
    "procps curl ca-certificates python3 runc skopeo nftables tini iptables conntrack apparmor wireguard-tools "
    "busybox-static ufw firewalld docker.io haproxy"
)
BOOT_PACKAGES = ("qemu-system-x86_64", "debootstrap", "mke2fs", "ssh", "ssh-keygen")
DISK_BYTES = 8 << 30
BUILD_SECONDS = 1800

# runs in the new system, before its first boot
RECIPE = """\
set -e
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq
apt-get install -y -qq --no-install-recommends {packages}
# a package of its own after Debian 12
apt-get install -y -qq --no-install-recommends docker-cli || true
# last: from here on /etc/resolv.conf names 127.0.0.53 alone, as on Ubuntu and Fedora
apt-get install -y -qq --no-install-recommends systemd-resolved
cat >/etc/systemd/network/80-wired.network <<EOF
[Match]
Name=eth0
[Network]
DHCP=yes
EOF
echo '/dev/vda / ext4 defaults 0 1' >/etc/fstab
systemctl enable -q systemd-networkd systemd-resolved ssh
systemctl disable -q ufw firewalld nftables docker docker.socket containerd
for unit in apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer fstrim.timer modprobe@drm.service; do
  ln -sf /dev/null /etc/systemd/system/$unit
done
sed -i 's/^MODULES=.*/MODULES=list/' /etc/initramfs-tools/initramfs.conf
printf '%s\\n' virtio_pci virtio_blk ext4 virtio_net virtio_rng >>/etc/initramfs-tools/modules
update-initramfs -u
rm -rf /usr/sbin/policy-rc.d /var/cache/apt/archives/*.deb /var/lib/apt/lists/*
"""


# some packages set the kernel up when they are installed: that kernel is this machine's
ENTER = """
set -e
mount --bind "$0/proc/sys" "$0/proc/sys"
mount -o remount,ro,bind "$0/proc/sys"
exec chroot "$0" "$@"
"""


class CannotBuild(Exception):
    """This machine cannot make an image; the text says why."""


class Image:
    """A made image: its disk, its kernel, and the key that opens its root account."""

    def __init__(self, directory: Path) -> None:
        self.disk = directory / "disk"
        self.kernel = directory / "kernel"
        self.initial_ramdisk = directory / "initrd"
        self.key = directory / "key"


def image_of(suite: str) -> Image:
    """Return the image of a Debian release (`bookworm`, `trixie`), making it first if need be.

    Raises:
        CannotBuild: a program, root, or Debian's packages are missing.
    """
    recipe = RECIPE.format(packages=PACKAGES)
    mark = hashlib.sha256(recipe.encode()).hexdigest()[:12]
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "shoal-test-hosts"
    directory = cache / f"{suite}-{mark}"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / f"{suite}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not directory.exists():
            _check_programs()
            for outdated in cache.glob(f"{suite}-*"):
                shutil.rmtree(outdated)
            with tempfile.TemporaryDirectory(dir=cache) as scratch:
                _build(suite, recipe, Path(scratch))
                (Path(scratch) / "image").rename(directory)
    return Image(directory)


def _check_programs() -> None:
    missing = [program for program in BOOT_PACKAGES if shutil.which(program) is None]
    if missing:
        raise CannotBuild(f"no {', '.join(missing)} on this machine")
    if os.geteuid() != 0:
        raise CannotBuild("making a disk image needs root")


def _build(suite: str, recipe: str, scratch: Path) -> None:
    root, image = scratch / "root", scratch / "image"
    image.mkdir()
    _run("debootstrap", "--variant=minbase", suite, str(root), _mirror())
    _run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(image / "key"))
    keys = root / "root" / ".ssh"
    keys.mkdir(mode=0o700, parents=True)
    shutil.copy(image / "key.pub", keys / "authorized_keys")
    shutil.copy("/etc/resolv.conf", root / "etc" / "resolv.conf")
    (root / "etc" / "hostname").write_text("host1\n")
    (root / "etc" / "hosts").write_text("127.0.0.1 localhost\n127.0.1.1 host1\n::1 localhost\n")
    # nothing is to be started in there while packages are installed
    policy = root / "usr" / "sbin" / "policy-rc.d"
    policy.write_text("#!/bin/sh\nexit 101\n")
    policy.chmod(0o755)
    (root / "root" / "recipe").write_text(recipe)
    environment = {"HOME": "/root", "PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8"}
    _run(
        *("unshare", "--mount", "--pid", "--fork", f"--mount-proc={root}/proc"),
        *("sh", "-c", ENTER, str(root), "env", "-i", *(f"{name}={value}" for name, value in environment.items())),
        *("sh", "/root/recipe"),
    )
    (kernel,) = (root / "boot").glob("vmlinuz-*")
    (initial_ramdisk,) = (root / "boot").glob("initrd.img-*")
    shutil.copy(kernel, image / "kernel")
    shutil.copy(initial_ramdisk, image / "initrd")
    with (image / "disk").open("wb") as disk:
        disk.truncate(DISK_BYTES)
    _run("mke2fs", "-q", "-t", "ext4", "-F", "-d", str(root), str(image / "disk"))


def _mirror() -> str:
    """Return where this machine's apt gets Debian's packages."""
    lists = [Path("/etc/apt/sources.list"), *sorted(Path("/etc/apt/sources.list.d").glob("*"))]
    lines = [line for path in lists if path.is_file() for line in path.read_text().splitlines()]
    for line in lines:
        found = re.search(r"https?://\S+", line)
        if found and not line.lstrip().startswith("#") and found[0].rstrip("/").endswith("/debian"):
            return found[0]
    raise CannotBuild("this machine's apt names no Debian archive")


def _run(*words: str) -> None:
    done = subprocess.run(
        words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=BUILD_SECONDS
    )
    if done.returncode:
        raise CannotBuild(f"{' '.join(words[:3])}: {(done.stdout + done.stderr)[-2000:]}")
