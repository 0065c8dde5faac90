"""Asks hosts what they are and which ports they reach, without changing them."""

from __future__ import annotations

import contextlib
import itertools
import json
import secrets
import socket
import subprocess
from collections.abc import Iterator, Sequence
from pathlib import Path

from shoal.cli.fleet.remote import COMMAND_SECONDS, Remote, on_each
from shoal.client.connection import DaemonUnreachable
from shoal.client.login_shell import without_greeting
from shoal.core.fleet.dropping import iptables_drops, nftables_drops
from shoal.core.fleet.firewall import WEB_PORTS
from shoal.core.fleet.forming import Reach
from shoal.core.fleet.hosts import BUNDLES, Host, Membership, Ports, parse_survey
from shoal.core.fleet.undoing import NO_DAEMON
from shoal.errors import ShoalError
from shoal.model.base import replace
from shoal.network.firewall.accept_rules import FIREWALLD_TABLE, INPUT, changeable_chains

OLDEST_PROBING_PYTHON = (3, 7)
CONNECT_SECONDS = 4.0
PYTHON = ("sh", "-c", f'PATH={BUNDLES}/current/bin:$PATH; exec python3 "$@"', "sh")
# Needs nothing beyond Debian's essential packages. Addresses on the links of container engines lead nowhere.
SURVEY = r"""
echo "hostname $(uname -n)"
echo "architecture $(command -v dpkg >/dev/null && dpkg --print-architecture || uname -m)"
for program in dnf apt-get; do if command -v $program >/dev/null; then echo "installer $program"; fi; done
echo "python $(PATH=/opt/shoal/current/bin:$PATH python3 -V 2>/dev/null)"
if [ -e /opt/shoal/current/shoal-bundle ]; then echo "bundle $(readlink /opt/shoal/current)"; fi
for note in pending previous firewall; do echo "$note $(cat /var/opt/shoal/$note 2>/dev/null)"; done
ls /var/opt/shoal/*.deb /opt/shoal/*/shoal-bundle 2>/dev/null | sed 's|/shoal-bundle$||; s|.*/|kept |'
if [ -d /run/systemd/system ]; then echo systemd; fi
if command -v shoal >/dev/null; then echo shoal; fi
if [ -e /run/docker.pid ] || command -v dockerd >/dev/null; then echo docker; fi
dpkg-query -W -f '${db:Status-Status} ${Version}\n' shoal 2>/dev/null | sed -n 's/^installed /package /p'
if command -v ip >/dev/null; then
    ip -4 -o address show scope global | sed -En '/^[0-9]+: (docker|br-|ingh-)/d; s/.* inet ([0-9.]+).*/address \1/p'
else
    for address in $(hostname -I); do echo "address $address"; done
fi
cat /proc/net/tcp /proc/net/tcp6 2>/dev/null | sed -En 's/^ *[0-9]+: (\w+:\w+) \w+:0000 0A .*/tcp \1/p'
cat /proc/net/udp /proc/net/udp6 2>/dev/null | sed -En 's/^ *[0-9]+: (\w+:\w+) \w+:0000 .*/udp \1/p'
export PATH=$PATH:/usr/sbin:/sbin LC_ALL=C LANGUAGE=
exec 2>/dev/null
sshd -T | sed -En 's/^(port |listenaddress .*:)/ssh /p'
systemctl show --value -p Listen ssh.socket | sed -En 's/.*:([0-9]+) .*/ssh \1/p'
if grep -qx 65534 /sys/class/net/*/type; then echo tunnel; fi
if ls /etc/systemd/system/*/nftables.service >/dev/null; then echo nftables-at-boot; fi
grep -rIl '^[^#]*/etc/shoal-fleet[.]sh' /etc/systemd/system /etc/rc.local /etc/cron* /var/spool/cron /etc/init.d \
    /etc/network /usr/local/bin /usr/local/sbin | grep -v /shoal-fleet | sed -n '1s/.*/own-loader/p'
for pair in netfilter-persistent:iptables/rules.v4 netfilter-persistent:iptables/rules.v6 \
    iptables:sysconfig/iptables ip6tables:sysconfig/ip6tables; do
    if ls /etc/systemd/system/*/${pair%:*}.service /etc/${pair#*:} >/dev/null; then
        echo "iptables-at-boot /etc/${pair#*:}"
    fi
done
if ufw status | grep -qx 'Status: active'; then echo filter ufw; fi
if command -v ufw >/dev/null; then echo installed ufw; fi
grep -l '^[*]filter' /etc/iptables/rules.v4 /etc/sysconfig/iptables | sed 's/^/installed iptables /'
if [ -d /run/firewalld ] && firewall-cmd -q --state; then
    { firewall-cmd --get-default-zone; firewall-cmd --get-active-zones; } |
        sed -En '/^(shoal|docker|libvirt|trusted)/d; s/^([^ ]+).*/filter firewalld \1/p'
fi
iptables -w -S | sed 's/^/iptables /'
echo saved $(grep -l '^[*]filter' /etc/iptables/rules.v4 /etc/sysconfig/iptables | head -n 1)
echo "ruleset $(nft --json --terse list ruleset)"
"""


def survey(remote: Remote, *, needs_daemon: bool = True) -> Host:
    """Return what a host is. Raises ShoalError, with `needs_daemon` also if its shoald doesn't run."""
    text = remote.script(SURVEY)
    text = "\n".join((text, f"ssh {remote.login.server_port}", *_filters(text)))
    # behind a cloud's one-to-one NAT, a host doesn't know its public address
    with contextlib.suppress(OSError):
        text += f"\naddress {socket.gethostbyname(remote.dialed_host())}"
    host = parse_survey(remote.name, text)
    try:
        return replace(host, membership=membership_of(remote)) if host.has_shoal else host
    except DaemonUnreachable:
        if needs_daemon:
            raise
        return replace(host, membership=NO_DAEMON)


def _filters(text: str) -> Iterator[str]:
    """Yield the survey's lines for the chains that drop by default, and belong to neither ufw nor firewalld."""

    def values(key: str) -> list[str]:
        return [line.removeprefix(key) for line in text.splitlines() if line.startswith(key)]

    try:
        ruleset = json.loads("".join(values("ruleset ")[-1:]))["nftables"]
    except ValueError:
        ruleset = []
    has_firewalld_table = any(item.get("table", {}).get("name") == FIREWALLD_TABLE for item in ruleset)
    firewalld_uses_iptables = bool(values("filter firewalld ")) and not has_firewalld_table
    if not firewalld_uses_iptables and iptables_drops(values("iptables "), has_ufw=bool(values("filter ufw"))):
        yield " ".join(["filter iptables", *values("saved ")])
    for chain in changeable_chains(ruleset, INPUT):
        if nftables_drops(ruleset, chain):
            yield f"filter nftables {chain['family']} {chain['table']} {chain['name']}"


def is_connected(remote: Remote) -> bool:
    """Ask the node itself: the leader takes it for ready from before a restart."""
    return bool(remote.shoal.get("/shoal/swarm/session")["Connected"])


def membership_of(remote: Remote) -> Membership:
    """Ask a host's shoald for its place in a swarm."""
    swarm = remote.shoal.get("/info")["Swarm"]
    return Membership(
        state=swarm["LocalNodeState"],
        node_id=swarm.get("NodeID", ""),
        cluster_id=(swarm.get("Cluster") or {}).get("ID", ""),
        address=swarm.get("NodeAddr", ""),
        is_manager=bool(swarm.get("ControlAvailable")),
    )


def probe(remotes: Sequence[Remote], hosts: Sequence[Host], ports: Ports) -> set[Reach] | None:
    """Return which ports of each host the others reach; None if a host has no Python to find out."""
    if len(hosts) == 1:
        return set()
    if not all(host.python >= OLDEST_PROBING_PYTHON for host in hosts):
        return None
    # by which an answer is known to come from that host, and not from another with the same private address
    marks = {host.name: "" if host.is_member else secrets.token_hex(8) for host in hosts}
    questions = [
        [host.name, address, port, marks[host.name]]
        for host in hosts
        for address in ((host.membership.address,) if host.is_member else host.addresses)
        for port in (ports.named[:1] if host.is_member else ports.named)
    ]
    with contextlib.ExitStack() as stack:
        probes = [
            stack.enter_context(_Probe(each, marks[each.name], ports.named if marks[each.name] else ()))
            for each in remotes
        ]
        on_each(_Probe.await_listening, probes)
        responses = on_each(
            lambda one: one.ask([[one.name, *each] for each in questions if each[0] != one.name]), probes
        )
        responses += on_each(lambda one: one.ask([]), probes)
    return {(asker, name, address, port) for found in responses for asker, name, address, port, _ in found}


def closed_web_ports(remote: Remote, host: Host) -> list[str]:
    """Return the ports of routes that this machine doesn't reach. Through a jump host, that would mean nothing."""
    if host.python < OLDEST_PROBING_PYTHON or remote.is_behind_proxy():
        return []
    address = remote.dialed_host()

    def is_closed(port: str) -> bool:
        with (
            contextlib.suppress(OSError),
            socket.create_connection((address, int(port.split("/", maxsplit=1)[0])), CONNECT_SECONDS),
        ):
            return False
        return True

    with _Probe(remote, "", [port for port in WEB_PORTS if port not in host.busy_ports]) as listener:
        listener.await_listening()
        return list(itertools.compress(WEB_PORTS, on_each(is_closed, WEB_PORTS)))


class _Probe(contextlib.ExitStack):
    """`port_probe.py`, running on a host. Methods raise ShoalError."""

    def __init__(self, remote: Remote, mark: str, ports: Sequence[str]) -> None:
        super().__init__()
        self.name = remote.name
        source = Path(__file__).with_name("port_probe.py").read_text()
        command = remote.command_line(*PYTHON, "-I", "-c", source, mark, *ports, is_marked=True)
        self._process = self.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
        )
        assert self._process.stdout is not None, "it is a pipe"
        self._lines = without_greeting(iter(self._process.stdout))

    def await_listening(self) -> None:
        self.ask([])

    def ask(self, questions: list[list[str]]) -> list[list[str]]:
        assert self._process.stdin is not None, "it is a pipe"
        try:
            self._process.stdin.write(f"{json.dumps(questions)}\n".encode())
            return list(json.loads(next(line for line in self._lines if line.startswith(b"["))))
        except (OSError, StopIteration):
            raise ShoalError(
                f"{self.name}: the probe of its ports ended early, or after {COMMAND_SECONDS:.0f} s"
            ) from None
