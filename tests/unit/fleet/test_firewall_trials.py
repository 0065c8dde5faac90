"""`--firewall` claims only what packets have shown. tests/system/fleet sends real ones."""

import pytest

from shoal.core.fleet.firewall import Rules, change_script, is_left_outdated, rules_for
from shoal.core.fleet.firewall_trials import (
    boot_packets,
    counting_rules,
    judge_boot,
    judge_counts,
    loading_script,
    why_no_stranger,
)
from shoal.core.fleet.hosts import Host, Login, Ports, parse_login, parse_survey
from shoal.model.base import replace

HOST = Host(name="a", addresses=("10.0.0.1",), has_systemd=True)
LOGIN = Login(client="203.0.113.7", server="10.0.0.1", server_port="22")
OF_A_NODE = replace(LOGIN, client="10.0.0.2")


def rules(host=HOST):
    return rules_for(host, ["10.0.0.1", "10.0.0.2", "fd00::2"], Ports(), {})


@pytest.mark.parametrize(
    ("text", "login"),
    [
        ("203.0.113.7 50000 10.0.0.1 22\n", LOGIN),
        ("UNKNOWN 65535 UNKNOWN 65535", Login(server_port="65535")),
        ("\n", Login()),
    ],
)
def test_where_a_login_comes_from(text, login):
    assert parse_login(text) == login


def test_only_a_stranger_on_a_direct_path_can_judge():
    assert why_no_stranger(rules(), LOGIN, is_behind_proxy=False) == ""
    assert "jump host" in why_no_stranger(rules(), LOGIN, is_behind_proxy=True)
    assert "10.0.0.2 is a node's" in why_no_stranger(rules(), OF_A_NODE, is_behind_proxy=False)


def test_the_packets_of_nodes_are_not_counted():
    before_counters = counting_rules(rules()).partition("counter")[0]
    assert all(f"{each} accept" in before_counters for each in ('"lo"', "ip saddr 10.0.0.2", "ip6 saddr fd00::2"))


@pytest.mark.parametrize(
    ("of_tcp", "of_udp", "expected"),
    [
        ((3, 0), (3, 0), ["tried from this machine: its firewall closes 2377/tcp and 4789/udp to"]),
        ((3, 0), (3, 1), ["problem: strangers reach 4789/udp:", "closes 2377/tcp to"]),
        ((3, 0), (0, 0), ["closes 2377/tcp to", "not tried: that strangers don't reach 4789/udp,"]),
        ((0, 0), (0, 0), ["not tried: that strangers don't reach 2377/tcp and 4789/udp,"]),
    ],
)
def test_a_port_is_closed_only_if_packets_arrived_and_none_passed(of_tcp, of_udp, expected):
    names = ("arrived 2377/tcp", "passed 2377/tcp", "arrived 4789/udp", "passed 4789/udp")
    verdicts = judge_counts(rules(), dict(zip(names, (*of_tcp, *of_udp), strict=True)))
    for verdict, text in zip(verdicts, expected, strict=True):
        assert text in verdict.text
        assert verdict.is_problem == text.startswith("problem")


def test_the_copy_loads_what_a_boot_loads():
    login, _, _ = boot_packets(HOST, rules(), LOGIN)
    assert loading_script(HOST, rules(), login) == "/bin/sh /etc/shoal-fleet.sh --trial"
    host = replace(HOST, loads_nftables=True, has_systemd=False, firewalls=("iptables /etc/rules",))
    assert loading_script(host, rules(host), login).splitlines()[1:] == ["nft -f $conf", "iptables-restore /etc/rules"]


def test_a_node_is_not_said_to_be_admitted_by_a_chain_that_the_copy_lacks():
    wanted = rules(replace(HOST, firewalls=("nftables ip own in",)))
    scripts = [loading_script(HOST, wanted, packet) for packet in boot_packets(HOST, wanted, LOGIN)]
    assert ["no known file loads ip own in" in each for each in scripts] == [False, False, True]


def test_which_connections_are_tried_for_the_next_boot():
    def tried(login, wanted):
        return [(each.source, each.port, each.should_pass) for each in boot_packets(HOST, wanted, login)]

    of_node = ("10.0.0.2", 2377, True)
    assert tried(LOGIN, rules()) == [("203.0.113.7", 22, True), ("203.0.113.7", 2377, False), of_node]
    assert tried(OF_A_NODE, rules()) == [("10.0.0.2", 22, True), of_node]
    assert tried(Login(), rules_for(HOST, HOST.addresses, Ports(), {})) == []


@pytest.mark.parametrize(
    ("facts", "fates", "expected"),
    [
        ({}, (True, False, True), ["admit your login, close 2377/tcp to strangers, admit the node 10.0.0.2"]),
        (
            {"loads_nftables": True},
            (False, False, "ip is missing"),
            ["locks you out: correct nftables.conf", "10.0.0.2, because ip is missing", "includes) close 2377/tcp"],
        ),
        ({"has_systemd": False}, (True, True, True), ["leave 2377/tcp open", "tried on", "doesn't run systemd"]),
        ({"firewalls": ("nftables ip own in",)}, (True, False, True), ["tried on", "problem: the nftables service"]),
        ({"firewalls": ("nftables ip own in",), "runs_own_loader": True}, (True, False, True), ["tried on"]),
        (
            {"firewalls": ("nftables ip own in",), "loads_nftables": True},
            (True, False, "this failed: no known file loads ip own in"),
            ["not tried", "tried on", "problem: the nftables service"],
        ),
    ],
)
def test_what_the_next_boot_does(facts, fates, expected):
    host = replace(HOST, **facts)
    packets = boot_packets(host, rules(host), LOGIN)
    verdicts = judge_boot(host, rules(host), LOGIN, dict(zip(packets, fates, strict=True)))
    for verdict, text in zip(verdicts, expected, strict=True):
        assert text in verdict.text
        assert verdict.is_problem == verdict.text.startswith("problem")


def test_saved_rules_of_iptables_are_tried_even_if_they_are_not_in_force():
    host = parse_survey("a", "iptables-at-boot /etc/rules.v4\niptables-at-boot /etc/rules.v6")
    login, _, _ = boot_packets(host, rules(host), LOGIN)
    assert loading_script(host, rules(host), login) == "iptables-restore /etc/rules.v4\nip6tables-restore /etc/rules.v6"
    verdict, _ = judge_boot(host, rules(host), LOGIN, {login: True})
    assert verdict.text.endswith("the saved rules (/etc/rules.v4, /etc/rules.v6) admit your login")


def test_a_stopped_firewalld_is_a_problem_only_for_new_nodes():
    before = Rules(firewalls=("firewalld public",), addresses=("10.0.0.1",))
    assert is_left_outdated(before, Rules(addresses=("10.0.0.1", "10.0.0.2")))
    assert not is_left_outdated(before, Rules(addresses=("10.0.0.1",)))
    assert not is_left_outdated(before, replace(before, addresses=("10.0.0.2",)))


@pytest.mark.parametrize("firewall", ["ufw", "firewalld public", "iptables /etc/rules", "nftables ip own in"])
def test_every_firewall_admits_tokens(firewall):
    before = rules(replace(HOST, firewalls=(firewall,)))
    own = replace(before, firewalls=(firewall,))
    assert ("2376" in change_script(own, own), "2376" in change_script(own, replace(own, api_port=2376))) == (
        False,
        True,
    )
