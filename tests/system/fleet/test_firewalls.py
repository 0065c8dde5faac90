"""`fleet up --firewall` on hosts with different firewalls. tests/hosts has ufw and firewalld."""

import contextlib
import subprocess

import pytest

from tests.system.fleet.hosts import OWN_ETC, routed, running_hosts
from tests.waiting import wait_for

pytestmark = pytest.mark.root
SUBNETS = {name: f"10.77.{number}" for number, name in enumerate(("a", "b", "c", "d", "laptop"), 1)}
AS_AT_ORACLE = r"""mkdir -p /etc/iptables
printf '%s\n' '*filter' ':INPUT ACCEPT [0:0]' '-A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT' \
  '-A INPUT -i lo -j ACCEPT' '-A INPUT -m comment --comment last -j REJECT' COMMIT >/etc/iptables/rules.v4"""
OWN_TABLE = """echo 'flush ruleset; table inet host { chain input {
  type filter hook input priority filter; policy drop
  ct state established accept; iifname lo accept; }; }' >/etc/nftables.conf"""
LOAD_RULES = "nft -f /etc/nftables.conf; [ ! -e /etc/iptables/rules.v4 ] || iptables-restore /etc/iptables/rules.v4"
LOAD_AT_BOOT = "echo 'nft -f /etc/nftables.conf; sh /etc/shoal-fleet.sh' >/etc/rc.local"


@contextlib.contextmanager
def site(*names, provider=""):
    with (
        routed(SUBNETS, provider) as namespaces,
        running_hosts({name: namespaces[name] for name in names}, more=dict.fromkeys(names, OWN_ETC)) as hosts,
    ):
        for name in names:
            (hosts[name].root / "bin" / "systemctl").symlink_to("/bin/true")
            hosts[name].run("echo flush ruleset >/etc/nftables.conf")
        yield hosts, namespaces


def reaches(netns, host, port=2377):
    asking = ["timeout", "3", "bash", "-c", f": </dev/tcp/{SUBNETS[host]}.2/{port}"]
    return subprocess.run(["nsenter", f"--net=/run/netns/{netns}", *asking], check=False).returncode == 0


def test_the_rules_follow_the_hosts_and_outlast_a_reload():
    with site(*"abcd") as (hosts, namespaces):
        shoal, up = hosts.laptop.shoal, ("fleet", "up", *hosts.package(), "--manager=a")
        hosts["a"].run(f"{AS_AT_ORACLE}\n{LOAD_RULES}")
        hosts["b"].run(f"{OWN_TABLE}\n{LOAD_RULES}\n{LOAD_AT_BOOT}")
        refusal = shoal(*up, "--manager=b", fails=True)
        assert "iptables -I INPUT -s 10.77.2.2" in refusal
        assert "nft insert rule inet host input" in refusal
        shoal(*up, "--manager=b", "--firewall")
        shoal(*up, "--manager=c")
        assert [reaches(namespaces["c"], host) for host in "ab"] == [True, True]
        assert not any(reaches(namespaces["laptop"], host) for host in "abc")

        hosts["c"].close()
        wait_for(lambda: "Down" in hosts["a"].run("shoal node ls || true"), "c is down", 120)
        shoal("fleet", "replace", *hosts.package(), "--manager=a", "c", "d")
        for host, other in ("ab", "bd", "da"):
            hosts[host].run(LOAD_RULES)
            assert (reaches(namespaces[other], host), reaches(namespaces["c"], host)) == (True, False)


@pytest.mark.parametrize("is_locked_out", [False, True])
def test_ssh_on_another_port_stays_open_or_the_change_is_undone(is_locked_out):
    provider = "table inet p { chain f { type filter hook forward priority 0; tcp dport 443 drop; }; }"
    with site("a", provider=provider) as (hosts, namespaces):
        host, laptop = hosts["a"], hosts.laptop
        host.run(f"/usr/sbin/sshd -f {host.root}/sshd -p 2222 -oPidFile=none")
        if is_locked_out:
            # like sslh: sshd can't know the port at which logins arrive
            host.run("setsid busybox nc -ll -p 2200 -e busybox nc 127.0.0.1 2222 </dev/null >/dev/null 2>&1 &")
        port = 2200 if is_locked_out else 2222
        wait_for(lambda: reaches(namespaces["laptop"], "a", port), "it listens")
        laptop.move_to(namespaces["laptop"], f"IdentityFile {hosts.directory}/key\n")
        said = laptop.shoal(
            "fleet", "up", *hosts.package(), "--firewall", f"--manager=10.77.1.2:{port}", fails=is_locked_out
        )
        wait_for(lambda: reaches(namespaces["laptop"], "a", port), "SSH is open", 200)
        assert ("fleet" in host.run("nft list tables; cat /etc/nftables.conf")) != is_locked_out
        assert ("or a login after it, failed" if is_locked_out else "doesn't reach 443/tcp there") in said
