"""A host's firewall is found by what its chains do to a stranger's packet, however they are written."""

import json

import pytest

from shoal.cli.fleet.survey import survey
from shoal.core.fleet.dropping import iptables_drops, nftables_drops

DROP, ACCEPT = {"drop": None}, {"accept": None}
INPUT = {"family": "inet", "table": "host", "name": "in", "hook": "input", "type": "filter", "policy": "accept"}


@pytest.mark.parametrize(
    "rules",
    [
        "-P INPUT DROP",
        '-A INPUT -m comment --comment "999 drop all" -j DROP',
        '-A INPUT -m comment --comment "-j ACCEPT" -j REJECT --reject-with icmp-host-prohibited',
        "-A INPUT -i lo -j ACCEPT; -A INPUT -i eth1 -j ACCEPT; -A INPUT -j DROP; -A INPUT -j ACCEPT",
        "-A INPUT -j wall; -A wall -p tcp -m tcp --dport 22 -j ACCEPT; -A wall -g end; -A end -j LOG; -A end -j DROP",
        "-A INPUT -j f2b; -A INPUT -j DROP; -A f2b -j RETURN",
        "-A INPUT -i eth0 -m conntrack --ctstate INVALID,NEW -j DROP",
        "-A INPUT ! -i lo -p udp -j DROP",
        "-A INPUT -p tcp -m tcp --tcp-flags FIN,SYN,RST,ACK SYN -j DROP",
        "-A INPUT ! -s 203.0.113.7/32 -j DROP",
        "-A INPUT -p tcp -m multiport --dports 25,1024:65535 -j DROP",
        '-A INPUT -m comment --comment "two; lines" -j ACCEPT; -A INPUT -j DROP',
    ],
)
def test_iptables_that_drop_by_default(rules):
    assert iptables_drops(rules.split("; "), has_ufw=False)


@pytest.mark.parametrize(
    "rules",
    [
        "-P INPUT ACCEPT; -P FORWARD DROP; -A FORWARD -j DROP; -A unused -j DROP",
        '-A INPUT -m comment --comment "-j DROP"',
        "-A INPUT -j f2b; -A f2b -s 203.0.113.7/32 -j REJECT",
        "-A INPUT -p tcp -m tcp --dport 25 -j wall; -A wall -j DROP",
        "-A INPUT -m state --state INVALID -j DROP; -A INPUT -i docker0 -j DROP; -A INPUT -p icmp -j DROP",
        "-A INPUT -m set --match-set banned src -j DROP; -A INPUT ! -i lo -d 127.0.0.0/8 -j DROP",
        "-A INPUT -j flood; -A flood -m limit --limit 9/sec -j RETURN; -A flood -j DROP",
        "-A INPUT -j all; -A INPUT -j DROP; -A all -j ACCEPT",
        "-A INPUT -g empty; -A INPUT -j DROP",
    ],
)
def test_iptables_that_drop_only_what_they_name(rules):
    assert not iptables_drops(rules.split("; "), has_ufw=False)


def test_what_ufw_drops_is_no_second_firewall():
    of_ufw = ["-P INPUT DROP", "-A INPUT -j ufw-reject-input", "-A ufw-reject-input -j REJECT"]
    assert not iptables_drops(of_ufw, has_ufw=True)
    assert iptables_drops([*of_ufw, "-A INPUT -j DROP"], has_ufw=True)


def match(left, right, op="=="):
    kind, key = left.split()
    subject = {kind: {"key": key}} if kind in ("meta", "ct") else {"payload": {"protocol": kind, "field": key}}
    return {"match": {"op": op, "left": subject, "right": right}}


def by_link(data):
    return {"vmap": {"key": {"meta": {"key": "iifname"}}, "data": data}}


def ruleset(*rules):
    """The chain `in` has these rules, and `wall` drops everything."""
    placed = [*(("in", each) for each in rules), ("wall", [{"counter": {}}, {"reject": None}])]
    return [{"rule": {"family": "inet", "table": "host", "chain": chain, "expr": each}} for chain, each in placed]


@pytest.mark.parametrize(
    ("rules", "drops"),
    [
        ([[{"jump": {"target": "wall"}}]], True),
        ([[match("ct state", ["established", "related"], "in"), ACCEPT], [{"goto": {"target": "wall"}}]], True),
        ([[by_link({"set": [["lo", ACCEPT], ["eth0", {"jump": {"target": "wall"}}]]})]], True),
        ([[match("meta l4proto", {"set": ["tcp", "udp"]}), match("ct state", "new", "in"), DROP]], True),
        ([[match("meta pkttype", "host"), match("tcp dport", 22, "!="), DROP]], True),
        ([[match("udp dport", {"range": [4000, 5000]}), DROP]], True),
        ([[match("udp dport", {"range": [1, 1023]}), DROP], [match("ip daddr", "224.0.0.1"), DROP]], False),
        ([[ACCEPT], [DROP]], False),
        ([[match("tcp dport", 25), {"jump": {"target": "wall"}}]], False),
        ([[match("ip saddr", "@banned"), DROP], [match("meta mark", 1), DROP]], False),
        ([[{"limit": {"rate": 9, "inv": True}}, DROP], ["text", DROP], [by_link("@links")]], False),
    ],
)
def test_nftables(rules, drops):
    assert nftables_drops(ruleset(*rules), INPUT) == drops


@pytest.mark.parametrize(
    ("lines", "tables", "expected"),
    [
        ("saved /etc/rules", [], ("iptables /etc/rules",)),
        ("saved", [], ("iptables",)),
        ("filter firewalld public", [], ("firewalld public",)),
        ("filter firewalld public", ["firewalld"], ("firewalld public", "iptables")),
    ],
)
def test_the_survey_names_iptables_unless_they_are_firewallds(fleet, lines, tables, expected):
    listed = json.dumps({"nftables": [{"table": {"family": "inet", "name": name}} for name in tables]})
    fleet.add("a").more_survey = f"{lines}\niptables -A INPUT -j wall\niptables -A wall -j DROP\nruleset {listed}"
    assert survey(fleet.hosts["a"]).firewalls == expected
