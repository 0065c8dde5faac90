"""Hosts in namespaces, each with a real sshd and its own /run, on which a stand-in for apt installs Shoal.

A "package" here is two lines: its version, and the directory of its source. tests/hosts installs real ones.
"""

from __future__ import annotations

import contextlib
import os
import secrets
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from shoal.client.connection import Client
from shoal.lab import kernel
from tests.suite.admission import admitted
from tests.suite.evidence import watched
from tests.system.daemon import REPOSITORY
from tests.system.fleet.laptop import Laptop
from tests.waiting import wait_for

PROGRAMS = {
    "apt-get": """
for word; do case $word in *.deb) package=$word;; esac; done
[ -n "$package" ] && [ -d "$(sed -n 2p "$package")" ] || {{ echo "E: the package is broken"; exit 100; }}
cp "$package" {root}/unpacked; mv {root}/unpacked {root}/installed
cp {root}/bin/shoal.packaged {root}/bin/shoal
exec {root}/bin/restart-shoald TERM
""",
    "dpkg-query": 'echo "installed $(head -1 {root}/installed)"; [ -e {root}/installed ]',
    "dpkg": "echo amd64",
    "shoal.packaged": 'PYTHONPATH=$(sed -n 2p {root}/installed) exec {python} -m shoal.cli.main "$@"',
    "restart-shoald": """
if [ -e /run/pid ]; then kill -$1 $(cat /run/pid); while kill -0 $(cat /run/pid) 2>/dev/null; do sleep 0.05; done; fi
[ ! -e {root}/before-start ] || . {root}/before-start
export PYTHONPATH=$(sed -n 2p {root}/installed) DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1
cd {root}
setsid {python} -m shoal.daemon.main --data-root $PWD/data --config-file $PWD/daemon.json \
  >>{root}/shoald.log 2>&1 </dev/null &
echo $! >/run/pid
""",
}
# For a reboot, the daemon is told that the host goes down, so it ends its containers. The kernel stays.
REBOOTING_SYSTEMCTL = """#!/bin/sh
case $1 in
  is-system-running) [ -e /run/stopping ] && echo stopping || echo running ;;
  disable) touch {root}/disabled ;;
  enable) rm -f {root}/disabled; restart-shoald TERM ;;
  reboot) touch /run/stopping; setsid $0 boot-again </dev/null >/dev/null 2>&1 & ;;
  boot-again)
    kill $(cat /run/pid); tail --pid $(cat /run/pid) -f /dev/null
    cat /proc/sys/kernel/random/uuid >/run/boot_id; mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
    echo $(hostname) >>{root}/../reboots
    rm -f /run/pid /run/stopping /run/reboot-required
    [ -e {root}/disabled ] || restart-shoald TERM ;;
esac
"""
# the machine's own package manager is out of reach, whatever the search path says
BOOT = """
hostname {name}
mount --make-rprivate /
mount -t proc proc /proc
mkdir {root}/cgroup; mount --rbind /sys/fs/cgroup {root}/cgroup; mount -t sysfs sysfs /sys
mount --move {root}/cgroup /sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs /run; mkdir -p /run/sshd /run/systemd/system
mount --bind {root}/bin/apt-get /usr/bin/apt-get
mkdir {root}/notes; mount --bind {root}/notes /var/opt
echo "127.0.0.1 localhost {name}" >/run/hosts; mount --bind /run/hosts /etc/hosts
[ ! -e /root/.bashrc ] || mount --bind /dev/null /root/.bashrc
{more}
touch {root}/booted
exec tini -- sleep infinity
"""
OWN_ETC = """
mkdir /run/upper /run/scratch; cp /run/hosts /run/upper/
mount -t overlay -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/scratch overlay /etc
"""
OWN_SYSTEM = """
for top in etc opt usr var/lib var/log var/cache; do
  mkdir -p /run/upper/$top /run/scratch/$top
  mount -t overlay -o lowerdir=/$top,upperdir=/run/upper/$top,workdir=/run/scratch/$top overlay /$top
done
rm -f {root}/bin/apt-get {root}/bin/dpkg* /usr/sbin/policy-rc.d
mkdir -p {root}/data /var/lib/shoal; mount --bind {root}/data /var/lib/shoal
"""
# the real one changes the links of units
SYSTEMCTL = """#!/bin/sh -e
stop() {{ [ ! -e /run/pid ] || {{ kill $(cat /run/pid); tail --pid $(cat /run/pid) -f /dev/null; rm /run/pid; }}; }}
case "$*" in
  *start\\ shoald*) stop ;;
  *stop\\ shoald* | disable*) stop; exit ;;
  *enable*) exec /bin/systemctl --root=/ "$@" ;;
  *) exit 0 ;;
esac
daemon=$(sed -n s/^ExecStart=//p /etc/systemd/system/multi-user.target.wants/shoald.service)
DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 setsid $daemon </dev/null >>{root}/shoald.log 2>&1 9<&- &
echo $! >/run/pid
until curl -s --unix-socket /run/shoal/shoal.sock http://shoal/_ping; do kill -0 $!; sleep 0.2; done
"""


class Host:
    """A host in the network namespace `netns`. `more`: commands at its boot."""

    def __init__(self, directory: Path, name: str, netns: str, more: str = "") -> None:
        self.name, self.root = name, directory / name
        self.path = f"{self.root}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
        (self.root / "bin").mkdir(parents=True)
        (self.root / "daemon.json").write_text("{}")
        for program, text in PROGRAMS.items():
            (self.root / "bin" / program).write_text("#!/bin/sh\n" + text.format(root=self.root, python=sys.executable))
            (self.root / "bin" / program).chmod(0o755)
        (self.root / "bin" / "python3").symlink_to(Path(sys.executable).resolve())
        if docker := shutil.which("docker"):
            (self.root / "bin" / "docker").symlink_to(docker)
        (self.root / "sshd").write_text(
            f"HostKey {directory}/key\nAuthorizedKeysFile {directory}/key.pub\nStrictModes no\nUsePAM no\n"
            f"SetEnv PATH={self.path}\nMaxSessions 30\n"
        )
        boot = BOOT.format(name=name, root=self.root, more=more)
        self._outer = subprocess.Popen(
            ["nsenter", f"--net=/run/netns/{netns}", "unshare", "-m", "-u", "-p", "--kill-child", "sh", "-ec", boot]
        )
        wait_for((self.root / "booted").exists, f"{name} has booted")
        self._pid = int(Path(f"/proc/{self._outer.pid}/task/{self._outer.pid}/children").read_text())
        self.enter = ["nsenter", "-t", str(self._pid), "-m", "-u", "-p", "-n", "env", "-i", f"PATH={self.path}"]
        self.client = Client(f"unix:///proc/{self._pid}/root/run/shoal/shoal.sock")

    def run(self, script: str, content: bytes = b"") -> str:
        done = subprocess.run(
            [*self.enter, "sh", "-ec", script], input=content, capture_output=True, timeout=300, check=False
        )
        assert done.returncode == 0, f"{script}: {done.stdout!r} {done.stderr!r}"
        return done.stdout.decode()

    def allow_reboots(self) -> None:
        (self.root / "bin" / "systemctl").write_text(REBOOTING_SYSTEMCTL.format(root=self.root))
        (self.root / "bin" / "systemctl").chmod(0o755)

    def allow_real_installations(self, after_start: str = "") -> None:
        """Give it the real apt, on a copy of this machine's system, and a stand-in for systemd."""
        self.run(OWN_SYSTEM.format(root=self.root))
        script = SYSTEMCTL.format(root=self.root) + after_start
        self.run("cat >/usr/sbin/systemctl; chmod +x /usr/sbin/systemctl", script.encode())

    def close(self) -> None:
        """End its first process, and with that all others."""
        if self._outer.poll() is None:
            os.kill(self._pid, signal.SIGKILL)
        self._outer.wait()
        for identity in self.root.glob("data*/daemon-id"):
            kernel.remove_cgroups(identity.read_text().strip())


class Hosts:
    """Hosts by name, and a laptop that reaches them."""

    def __init__(self, directory: Path, hosts: Mapping[str, Host], addresses: Mapping[str, str]) -> None:
        self.directory, self.hosts = directory, hosts
        entries = (
            f"Host {name}\nHostName {addresses.get(name, '127.0.0.1')}\nIdentityFile {directory}/key\n"
            f"ProxyCommand {shlex.join(host.enter)} /usr/sbin/sshd -i -f {host.root}/sshd\n"
            for name, host in hosts.items()
        )
        self.laptop = Laptop(directory, "".join(entries), shares_kernel=True)

    def __getitem__(self, name: str) -> Host:
        return self.hosts[name]

    def package(self, version: str = "1", source: Path = REPOSITORY / "src") -> tuple[str, str]:
        """Make a package, and return the flag that names it."""
        path = self.directory / f"shoal_{version}_amd64.deb"
        path.write_text(f"{version}\n{source}\n")
        return "--package", str(path)


@contextlib.contextmanager
def running_hosts(
    namespaces: Mapping[str, str], addresses: Mapping[str, str] | None = None, more: Mapping[str, str] | None = None
) -> Iterator[Hosts]:
    """Boot a host in each network namespace. `addresses`: those by which the laptop knows them."""
    with contextlib.ExitStack() as stack:
        stack.enter_context(admitted(len(namespaces)))
        directory = Path(tempfile.mkdtemp(prefix="shoal-hosts-", dir="/var/tmp"))
        stack.callback(shutil.rmtree, directory)
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", directory / "key"], check=True)
        hosts = {}
        for name, netns in namespaces.items():
            hosts[name] = Host(directory, name, netns, (more or {}).get(name, ""))
            stack.callback(hosts[name].close)
        with watched(directory):
            yield Hosts(directory, hosts, addresses or {})


@contextlib.contextmanager
def routed(subnets: Mapping[str, str], rules: str = "") -> Iterator[dict[str, str]]:
    """Make a namespace for each name, at the address .2 of its subnet, around a router without a way out."""
    router = f"fleet-{secrets.token_hex(3)}"
    namespaces = {name: f"{router}-{name}" for name in subnets}
    script = f"ip netns add {router}; ip netns exec {router} sysctl -qw net.ipv4.ip_forward=1\n"
    for name, netns in namespaces.items():
        script += f"""
            ip netns add {netns}; ip -n {router} link add to-{name} type veth peer name eth0 netns {netns}
            ip -n {router} address add {subnets[name]}.1/24 dev to-{name}; ip -n {router} link set to-{name} up
            ip -n {netns} address add {subnets[name]}.2/24 dev eth0; ip -n {netns} link set eth0 up
            ip -n {netns} link set lo up; ip -n {netns} route add default via {subnets[name]}.1
        """
    try:
        subprocess.run(["sh", "-ec", f"{script}ip netns exec {router} nft -f -"], input=rules, text=True, check=True)
        yield namespaces
    finally:
        for netns in (router, *namespaces.values()):
            subprocess.run(["ip", "netns", "delete", netns], check=False)
