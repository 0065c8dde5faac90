"""The complete rules for each kind of firewall: a missing line either locks a node out or admits strangers."""

import re
import shlex

import pytest

from shoal.core.fleet.firewall import (
    OWN_FIREWALL,
    PORT_FILTER,
    Rules,
    change_script,
    firewall_note,
    keeping_script,
    rules_for,
)
from shoal.core.fleet.hosts import Ports, parse_survey
from tests.unit.fleet.test_planning import host

PORTS = (("tcp", 2377), ("udp", 4789), ("udp", 51820))


def rules(firewall):
    return Rules(firewalls=(firewall,), addresses=("10.0.0.2", "fd00::2"), login_ports=("22/tcp",))


def printed(firewall, until):
    return shlex.split(change_script(Rules(), rules(firewall)).partition(r"'%s\n'")[2].partition(until)[0])


def test_iptables():
    assert printed("iptables /etc/rules", "|") == [
        "*filter",
        ":SHOAL-FLEET - [0:0]",
        *(f"-A SHOAL-FLEET -p {protocol} --dport {port} -s 10.0.0.2 -j ACCEPT" for protocol, port in PORTS),
        *(f"-A SHOAL-FLEET -p {protocol} --dport {port} ! -i lo -j DROP" for protocol, port in PORTS[:2]),
        *(f"-A SHOAL-FLEET -p tcp --dport {port} -j ACCEPT" for port in (80, 443)),
        "COMMIT",
    ]


def test_an_administrators_nftables_still_decide_about_other_ports():
    assert [each.removeprefix("add rule ip own shoal_fleet ") for each in printed("nftables ip own in", "; nft")] == [
        "add table ip own",
        "add chain ip own in",
        "add chain ip own shoal_fleet",
        "flush chain ip own shoal_fleet",
        'iifname "lo" return',
        *(f"ip saddr 10.0.0.2 {protocol} dport {port} accept" for protocol, port in PORTS),
        *(f"{protocol} dport {port} drop" for protocol, port in PORTS[:2]),
        *(f"tcp dport {port} accept" for port in (80, 443)),
    ]


@pytest.mark.parametrize("rule", ["policy drop", '"lo" accept', "established", "dport 22 accept", "ip6 saddr fd00::2"])
def test_shoals_own_firewall_keeps_the_host_usable(rule):
    assert rule in change_script(Rules(), rules(OWN_FIREWALL))


def test_the_files_of_ufw_are_copied_until_the_change_is_kept():
    assert change_script(Rules(), rules("ufw")).splitlines()[0].endswith("user*.rules /run/shoal-ufw")
    assert "/run/shoal-ufw" not in change_script(rules("ufw"), Rules())
    assert keeping_script(rules("ufw")).startswith("rm -rf /run/shoal-ufw\n")


def test_firewalld_is_only_called_with_changes():
    zone = rules("firewalld public")
    assert ["--add" in line for line in change_script(zone, zone).splitlines()] == [True, True]
    assert ["--remove" in line for line in change_script(zone, Rules()).splitlines()] == [True, True]


@pytest.mark.parametrize(
    ("facts", "end"),
    [
        ({"firewalls": ("ufw", "nftables ip a b", "nftables ip c d")}, "in ufw and nftables"),
        ({"public_ports": ("80/tcp",)}, "SSH, and ports 80 and 443"),
        ({"public_ports": ("25/tcp",)}, "closes 25/tcp, where programs listen"),
    ],
)
def test_the_plan_says_what_a_host_gets(facts, end):
    assert firewall_note(host("a", **facts), Ports()).endswith(end)


@pytest.mark.parametrize("firewalls", [(), ("ufw",), ("firewalld public",), ("iptables /f",), ("nftables ip own in",)])
def test_every_host_drops_strangers_in_a_table_that_only_shoals_unit_loads(firewalls):
    wanted = rules_for(host("a", firewalls=firewalls), ["10.0.0.2"], Ports(), {})
    lines = keeping_script(wanted).splitlines()
    (at_boot,) = (line for line in lines if line.endswith(" /etc/shoal-fleet.nft"))
    assert (">>$conf" in "".join(lines)) == (firewalls in ((), ("nftables ip own in",)))
    for rule in ("tcp dport 2377 drop", "udp dport 4789 drop"):
        assert f"inet fleet_ports shoal_fleet {rule}" in at_boot
        assert f"inet fleet_ports shoal_fleet {rule}" in change_script(Rules(), wanted)
    assert "ip own" not in at_boot
    assert re.findall(r"systemctl enable --quiet ([^;]+)", "\n".join(lines)) == ["shoal-fleet-firewall.service"]


@pytest.mark.parametrize(
    ("before", "survey", "after"),
    [
        ("ufw", "installed ufw", ["ufw"]),
        ("ufw", "", []),
        ("firewalld public", "installed ufw", []),
        ("iptables /f", "installed iptables /f", ["iptables /f"]),
        ("nftables ip own in", "", ["nftables ip own in"]),
        ("nftables ip own in", "filter ufw", ["ufw"]),
        (OWN_FIREWALL, "", [OWN_FIREWALL]),
    ],
)
def test_a_firewall_that_is_off_keeps_its_rules_and_is_not_replaced(before, survey, after):
    found = parse_survey("a", f'firewall {{"firewalls": ["{before}", "{PORT_FILTER}"]}}\n{survey}')
    assert rules_for(found, [], Ports(), {}).firewalls == (*after, PORT_FILTER)
    assert ("firewall off" in firewall_note(found, Ports())) == (before != OWN_FIREWALL and not found.firewalls)
