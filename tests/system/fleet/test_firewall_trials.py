"""Real packets to the firewall of one host, which needs no daemon for that."""

import contextlib
import subprocess
import sys

import pytest

from tests.system.fleet.test_firewalls import reaches, site
from tests.waiting import wait_for

pytestmark = pytest.mark.root
KEEP_FIREWALL = """
import sys
from shoal.cli.fleet.firewall import ApiAccess, keep_firewalls
from shoal.cli.fleet.remote import connected
from shoal.core.fleet.hosts import Ports
with connected(sys.argv[1:]) as remotes:
    print("problems:", keep_firewalls(remotes, [], Ports(), ApiAccess(0, ()), mends=True))
"""
CLOSED = "its firewall closes 2377/tcp and 4789/udp to strangers"
# it drops through a jump, and only for IPv4
OPEN_TO_ALL = """echo 'flush ruleset; table ip host { chain wall { reject; }; chain input {
  type filter hook input priority filter; ct state established accept; th dport 22-5000 accept; jump wall; }; }
' >/etc/nftables.conf; nft -f /etc/nftables.conf"""
OLD_RULES = """mkdir /etc/old; echo 'include "/etc/old/*.nft"' >>/etc/nftables.conf; echo 'table inet office {
  chain input { type filter hook input priority 0; iif eth0 tcp dport 22 reject; }; }' >/etc/old/office.nft"""
ENABLE_NFTABLES = """mkdir -p /etc/systemd/system/sysinit.target.wants
ln -s /lib/systemd/system/nftables.service /etc/systemd/system/sysinit.target.wants/"""
BOOT = "rm -f /run/shoal-fleet-*; nft flush ruleset; nft -f /etc/nftables.conf; sh /etc/shoal-fleet.sh"
ADD_IPV6 = """ip -n {router} address add fd77:{number}::1/64 dev to-{name} nodad
ip netns exec {router} sysctl -qw net.ipv6.conf.all.forwarding=1
ip -n {router}-{name} address add fd77:{number}::2/64 dev eth0 nodad
ip -n {router}-{name} route add default via fd77:{number}::1"""


@contextlib.contextmanager
def one_host(provider=""):
    """Yield the host, the namespaces, and a function that sets its firewall from the laptop and returns the output."""
    with site("a", provider=provider) as (hosts, namespaces):
        host, laptop = hosts["a"], hosts.laptop
        host.run(f"rm -f /etc/systemd/system/*/nftables.service; /usr/sbin/sshd -f {host.root}/sshd -oPidFile=none")
        wait_for(lambda: reaches(namespaces["laptop"], "a", 22), "it listens")
        laptop.move_to(namespaces["laptop"], f"IdentityFile {hosts.directory}/key\n")

        def keep_firewall(address="10.77.1.2"):
            command = ["nsenter", f"--net=/run/netns/{namespaces['laptop']}", sys.executable, "-c", KEEP_FIREWALL]
            return subprocess.check_output([*command, address], env=laptop.environment, text=True)

        yield host, namespaces, keep_firewall


def test_older_rules_open_nothing_on_either_version_of_ip():
    with one_host() as (host, namespaces, keep_firewall):
        host.run(f"{OPEN_TO_ALL}\nsetsid busybox nc -ll -p 2377 -e true </dev/null >/dev/null 2>&1 &")
        wait_for(lambda: reaches(namespaces["laptop"], "a"), "a stranger reaches it")
        assert CLOSED in keep_firewall()
        assert "jump shoal_fleet" in host.run("nft -f /etc/nftables.conf; nft list chain ip host input")
        assert not reaches(namespaces["laptop"], "a")

        for name, number in (("a", 1), ("laptop", 5)):
            script = ADD_IPV6.format(router=namespaces["a"].removesuffix("-a"), name=name, number=number)
            subprocess.run(["sh", "-ec", script], check=True)
        said = keep_firewall("[fd77:1::2]")
        assert (CLOSED in said, "admit your login, close 2377/tcp" in said) == (True, True), said
        assert "fleet_trial" not in host.run("nft list tables")


def test_a_firewall_that_is_lost_at_once_is_a_problem():
    with one_host() as (host, _, keep_firewall):
        (host.root / "bin" / "systemctl").unlink()
        host.run(f"cd {host.root}/bin; printf '#!/bin/sh\\nnft flush ruleset' >systemctl; chmod +x systemctl")
        said = keep_firewall()
        assert "problem: strangers reach 2377/tcp and 4789/udp" in said
        assert said.endswith("problems: 1\n")


def test_old_rules_are_a_problem_only_if_a_boot_loads_them():
    provider = "table inet p { chain f { type filter hook forward priority 0; udp dport 4789 drop; }; }"
    with one_host(provider) as (host, _, keep_firewall):
        host.run(OLD_RULES)
        said = keep_firewall()
        assert ("admit your login" in said, said.endswith("problems: 0\n")) == (True, True), said
        assert "not tried: that strangers don't reach 4789/udp" in said
        host.run(ENABLE_NFTABLES)
        assert "problem: the rules of the next boot close SSH to 10.77.5.2" in keep_firewall()
        assert "office" not in host.run("nft list tables")


def test_a_line_after_the_include_still_opens_its_port():
    earlier = 'flush ruleset\\ninclude "/etc/shoal-fleet.nft"\\nadd rule inet fleet input tcp dport 9100 accept\\n'
    with one_host() as (host, _, keep_firewall):
        host.run(f"{ENABLE_NFTABLES}\nprintf '{earlier}' >/etc/nftables.conf")
        for _ in range(2):
            assert keep_firewall().endswith("problems: 0\n")
        assert host.run("grep -c include /etc/nftables.conf") == "1\n"
        assert "9100 accept" in host.run("nft -f /etc/nftables.conf; sh /etc/shoal-fleet.sh; nft list ruleset")


def test_a_boot_loads_the_administrators_chain_and_its_admissions_wherever_it_is_defined():
    table = "table inet host { chain input { type filter hook input priority 0; tcp dport 23-9999 drop; }; }"
    with one_host() as (host, _, keep_firewall):
        host.run(f"{ENABLE_NFTABLES}\necho '{table}' >>/etc/nftables.conf; nft -f /etc/nftables.conf")
        keep_firewall()
        for text in (f'include "/etc/shoal-fleet.nft"\n{table}', table):
            host.run(f"echo 'flush ruleset\n{text}' >/etc/nftables.conf\n{BOOT}")
            assert "jump shoal_fleet" in host.run("nft list chain inet host input")
            host.run("nft -f /etc/nftables.conf")
        host.run(f"echo 'flush ruleset; include \"/etc/shoal-fleet.nft\"' >/etc/nftables.conf\n{BOOT}")
        assert "inet host" not in host.run("nft -f /etc/nftables.conf; nft list tables")
