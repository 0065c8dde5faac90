"""Disk images of real machines: Debian with its own kernel and systemd, made from the packages that apt finds.

An image is made once for each recipe and kept in the user's cache; machines write nothing to it.
"""

from __future__ import annotations

import fcntl
import functools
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
    "busybox-static ufw firewalld docker.io haproxy rsync btrfs-progs"
)
# a newly rented host, without Python
BARE_PACKAGES = (
    "linux-image-cloud-{architecture} initramfs-tools zstd kmod systemd systemd-sysv dbus udev openssh-server iproute2 "
    "procps sudo"
)
# what apt can install there, although the machine has no way out
OFFERED_PACKAGES = (
    "runc nftables tini ca-certificates haproxy iptables restic rsync wireguard-tools busybox-static curl uidmap git "
    "python3 python3-venv btrfs-progs qemu-guest-agent"
)
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
BOOT_PACKAGES = ("debootstrap", "mke2fs", "ssh", "ssh-keygen")
DISK_BYTES = 8 << 30
BUILD_SECONDS = 3600

# runs in the new system, before its first boot
RECIPE = """\
set -e
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq
apt-get install -y -qq --no-install-recommends {packages}
{more}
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
{last}
for unit in apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer fstrim.timer modprobe@drm.service; do
  ln -sf /dev/null /etc/systemd/system/$unit
done
sed -i 's/^MODULES=.*/MODULES=list/' /etc/initramfs-tools/initramfs.conf
printf '%s\\n' virtio_pci virtio_blk ext4 virtio_net virtio_rng >>/etc/initramfs-tools/modules
update-initramfs -u
rm -rf /usr/sbin/policy-rc.d /var/cache/apt/archives/*.deb /var/lib/apt/lists/*
"""
DOCKER_CLIENT = """\
# a package of its own after Debian 12
apt-get install -y -qq --no-install-recommends docker-cli || true"""
DISABLE_NEIGHBOURS = "systemctl disable -q ufw firewalld nftables docker docker.socket containerd"
MAKE_ARCHIVE = f"""\
mkdir -p /srv/packages/partial
cd /srv/packages
apt-get install -y -qq --no-install-recommends --download-only -o Dir::Cache::Archives=$PWD {OFFERED_PACKAGES}
apt-get download -qq docker-cli || true
for file in *.deb; do
  name=${{file%%_*}}.deb
  mv $file $name
  dpkg-deb --field $name
  printf 'Filename: ./%s\\nSize: %s\\nSHA256: %.64s\\n\\n' $name $(stat -c %s $name) "$(sha256sum $name)"
done >Packages"""
USE_ARCHIVE = "echo 'deb [trusted=yes] copy:/srv/packages ./' >/etc/apt/sources.list"
CLOUD_PACKAGES = "cloud-init netplan.io apparmor needrestart"
# cloud-init knows only the seed on this disk, so it never looks for a metadata address
AS_IN_A_CLOUD = """\
rm /etc/systemd/network/80-wired.network
cat >/etc/cloud/cloud.cfg.d/99-cloud.cfg <<EOF
datasource_list: [NoCloud]
system_info: {default_user: {name: ubuntu}, network: {renderers: [netplan]}}
apt: {preserve_sources_list: true}
ssh_genkeytypes: [ed25519]
EOF
mkdir -p /var/lib/cloud/seed/nocloud; cd /var/lib/cloud/seed/nocloud
echo "{instance-id: a, local-hostname: a, public-keys: ['$(cat /root/.ssh/authorized_keys)']}" >meta-data
printf '#cloud-config\\ndisable_root: true\\n' >user-data
# qemu's DHCP names no gateway and no resolver on a network without a way out
cat >network-config <<EOF
version: 2
ethernets: {eth0: {dhcp4: true, routes: [{to: 0.0.0.0/0, via: 10.0.2.2}], nameservers: {addresses: [10.0.2.3]}}}
EOF
rm /root/.ssh/authorized_keys
echo '$nrconf{restart} = "a";' >/etc/needrestart/conf.d/automatic.conf
echo net.ipv4.ip_forward=0 >/etc/sysctl.d/60-network-security.conf"""

# Since Linux 6.7 a user namespace has its own binfmt_misc, so this machine's stays as it is.
EMULATE = """
set -e
mount -t binfmt_misc binfmt_misc /proc/sys/fs/binfmt_misc
cat /usr/lib/binfmt.d/qemu-$0.conf >/proc/sys/fs/binfmt_misc/register
exec "$@"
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
    """A made image: its disk, its kernel, and the key that opens the account `user`."""

    def __init__(self, directory: Path, architecture: str) -> None:
        self.user = "root"
        self.machine = MACHINES[architecture]
        self.disk = directory / "disk"
        self.kernel = directory / "kernel"
        self.initial_ramdisk = directory / "initrd"
        self.key = directory / "key"


def image_of(suite: str) -> Image:
    """Return the image of a Debian release (`bookworm`, `trixie`), making it first if need be.

    Raises:
        CannotBuild: a program, root, or Debian's packages are missing.
    """
    recipe = RECIPE.format(packages=PACKAGES, more=DOCKER_CLIENT, last=DISABLE_NEIGHBOURS)
    return _cached(suite, suite, "amd64", recipe)


def bare_image_of(suite: str, architecture: str) -> Image:
    """Return an image with little more than systemd and SSH. Raises CannotBuild."""
    recipe = RECIPE.format(
        packages=BARE_PACKAGES.format(architecture=architecture), more=MAKE_ARCHIVE, last=USE_ARCHIVE
    )
    return _cached(f"bare-{suite}-{architecture}", suite, architecture, recipe)


def cloud_image() -> Image:
    """Return Debian 13, set up like the Ubuntu of a cloud. Raises CannotBuild."""
    packages = f"{BARE_PACKAGES.format(architecture='amd64')} {CLOUD_PACKAGES}"
    libraries = "mkdir -p /srv/packages; cd /srv/packages; apt-get download -qq libc6 libssl3t64"
    recipe = RECIPE.format(
        packages=packages, more=f"{libraries}\n{MAKE_ARCHIVE}", last=f"{USE_ARCHIVE}\n{AS_IN_A_CLOUD}"
    )
    image = _cached("cloud", "trixie", "amd64", recipe)
    image.user = "ubuntu"
    return image


def _cached(name: str, suite: str, architecture: str, recipe: str) -> Image:
    mark = hashlib.sha256(recipe.encode()).hexdigest()[:12]
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "shoal-test-hosts"
    directory = cache / f"{name}-{mark}"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not directory.exists():
            _check_programs(architecture)
            for outdated in cache.glob(f"{name}-*"):
                shutil.rmtree(outdated)
            with tempfile.TemporaryDirectory(dir=cache) as scratch:
                _build(suite, architecture, recipe, Path(scratch))
                (Path(scratch) / "image").rename(directory)
    return Image(directory, architecture)


def _check_programs(architecture: str) -> None:
    programs = (f"qemu-system-{MACHINES[architecture]}", *BOOT_PACKAGES)
    missing = [program for program in programs if shutil.which(program) is None]
    if missing:
        raise CannotBuild(f"no {', '.join(missing)} on this machine")
    if os.geteuid() != 0:
        raise CannotBuild("making a disk image needs root")


def _build(suite: str, architecture: str, recipe: str, scratch: Path) -> None:
    root, image = scratch / "root", scratch / "image"
    image.mkdir()
    machine = MACHINES[architecture]
    is_foreign = machine != os.uname().machine
    options = ["--variant=minbase", f"--arch={architecture}", *(["--foreign"] if is_foreign else [])]
    _run("debootstrap", *options, suite, str(root), _mirror())
    if is_foreign:
        # as in a container, which has a user namespace too, debootstrap then makes no devices
        _run_emulated(
            machine, "env", "container=lxc", "chroot", str(root), "/debootstrap/debootstrap", "--second-stage"
        )
        (root / "etc/apt/sources.list").write_text(f"deb {_mirror()} {suite} main\n")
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
    # with all modules, the ramdisk would take a quarter of an hour on an emulated processor
    (root / "etc/initramfs-tools/conf.d").mkdir(parents=True)
    (root / "etc/initramfs-tools/conf.d/modules").write_text("MODULES=list\n")
    (root / "root" / "recipe").write_text(recipe)
    environment = {"HOME": "/root", "PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "LANG": "C.UTF-8"}
    run = functools.partial(_run_emulated, machine) if is_foreign else _run
    run(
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


def _run_emulated(machine: str, *words: str) -> None:
    """Run a command that starts programs for another processor."""
    hold = ["unshare", "--user", "sh", "-c", "echo; read _"]
    with subprocess.Popen(hold, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        holder.stdout.readline()
        for kind in ("uid", "gid"):
            Path(f"/proc/{holder.pid}/{kind}_map").write_text("0 0 65536")
        _run("nsenter", "--user", f"--target={holder.pid}", "unshare", "--mount", "sh", "-c", EMULATE, machine, *words)


def _run(*words: str) -> None:
    done = subprocess.run(
        words, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, timeout=BUILD_SECONDS
    )
    if done.returncode:
        raise CannotBuild(f"{' '.join(words[:3])}: {(done.stdout + done.stderr)[-2000:]}")
