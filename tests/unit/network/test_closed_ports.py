"""Which ports of the swarm a host's firewall closes, by its rules as nft lists them."""

import pytest

from shoal.network.firewall.closed_ports import closed_ports
from tests.unit.network.test_accept_rules import ACCEPT, COUNTER, DROP, chain, rule

PORTS = (("tcp", 2377), ("udp", 4789))
ESTABLISHED = {"match": {"op": "in", "left": {"ct": {"key": "state"}}, "right": ["established", "related"]}}
LOOPBACK = {"match": {"op": "==", "left": {"meta": {"key": "iifname"}}, "right": "lo"}}
INPUT = {"family": "ip", "chain": "INPUT"}


def dport(protocol, right, operator="=="):
    payload = {"payload": {"protocol": protocol, "field": "dport"}}
    return {"match": {"op": operator, "left": payload, "right": right}}


def source(network, bits):
    payload = {"payload": {"protocol": "ip", "field": "saddr"}}
    return {"match": {"op": "==", "left": payload, "right": {"prefix": {"addr": network, "len": bits}}}}


def closed(*rules, policy="drop"):
    to_ufw = rule({"jump": {"target": "ufw-user-input"}}, **INPUT)
    found = closed_ports([chain("ip", name="INPUT", hook="input", policy=policy), to_ufw, *rules], PORTS)
    return [each.port for each in found]


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ([rule(LOOPBACK, ACCEPT, **INPUT), rule(ESTABLISHED, ACCEPT, **INPUT)], ["2377/tcp", "4789/udp"]),
        ([rule(dport("tcp", 2377), ACCEPT, **INPUT)], ["4789/udp"]),
        ([rule(dport("tcp", {"set": [22, {"range": [2300, 2400]}]}), ACCEPT, **INPUT)], ["4789/udp"]),
        ([rule(dport("udp", 53, "!="), COUNTER, ACCEPT, family="ip", chain="ufw-user-input")], ["2377/tcp"]),
        ([rule(dport("tcp", 2377), DROP, **INPUT)], ["2377/tcp", "4789/udp"]),
        ([rule({"match": LOOPBACK["match"] | {"right": "ingh-0123ab"}}, ACCEPT, **INPUT)], ["2377/tcp", "4789/udp"]),
        ([rule({"match": LOOPBACK["match"] | {"right": "eth1"}}, ACCEPT, **INPUT)], []),
        # of packets that are forwarded
        ([rule(ACCEPT, family="ip", chain="FORWARD")], ["2377/tcp", "4789/udp"]),
        # other nodes may be among them
        ([rule(source("10.0.0.0", 8), ACCEPT, **INPUT)], []),
    ],
)
def test_a_port_is_closed_if_no_rule_may_let_it_pass(rules, expected):
    assert closed(*rules) == expected


def test_a_firewall_that_accepts_what_it_does_not_know_closes_nothing():
    to_ban = rule({"jump": {"target": "f2b-sshd"}}, **INPUT)
    assert closed(to_ban, policy="accept") == []


@pytest.mark.parametrize(
    ("items", "opening"),
    [
        (
            [chain("ip", name="INPUT", hook="input", policy="drop"),
             rule({"jump": {"target": "ufw-user-input"}}, **INPUT), rule(DROP, family="ip", chain="ufw-user-input")],
            "ufw allow from ADDRESS to any port 2377 proto tcp",
        ),
        (
            [chain(table="firewalld", name="filter_INPUT", hook="input", policy="drop"),
             rule({"vmap": {"key": 1, "data": {"set": [["ingh-1", {"goto": {"target": "filter_IN_shoal"}}]]}}},
                  table="firewalld", chain="filter_INPUT"),
             rule(ACCEPT, table="firewalld", chain="filter_IN_shoal")],
            ("firewall-cmd --permanent --add-rich-rule="
            "'rule family=ipv4 source address=ADDRESS port port=2377 protocol=tcp accept' && firewall-cmd --reload"),
        ),
        ([chain("ip", name="INPUT", hook="input", policy="drop")],
         "iptables -I INPUT -s ADDRESS -p tcp --dport 2377 -j ACCEPT"),
        ([chain(name="in", hook="input", policy="drop")],
         "nft insert rule inet filter in ip saddr ADDRESS tcp dport 2377 accept"),
    ],
)  # fmt: skip
def test_the_command_is_that_of_whoever_made_the_chain(items, opening):
    assert closed_ports(items, PORTS[:1])[0].opening == opening
