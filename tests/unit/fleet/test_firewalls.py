"""Which hosts get which rules from `--firewall`. tests/system/fleet and tests/hosts have the real firewalls."""

import contextlib
import json

import pytest

from shoal.cli.fleet import firewall, forming
from shoal.cli.fleet.survey import survey
from shoal.core.fleet.firewall import (
    OWN_FIREWALL,
    Rules,
    change_script,
    firewall_note,
    keeping_script,
    opening_advice,
    rules_for,
    undoing_script,
)
from shoal.core.fleet.forming import Wish
from shoal.core.fleet.hosts import NOTES, Host, Ports, parse_survey
from shoal.errors import ShoalError
from tests.unit.fleet.test_forming import replace, up

KINDS = ("ufw", "firewalld public", "iptables /etc/rules", "nftables ip host input", OWN_FIREWALL)


@pytest.fixture
def walled(formed, monkeypatch):
    def connected(names):
        return contextlib.nullcontext([formed.hosts[name] for name in names])

    monkeypatch.setattr(firewall, "connected", connected)
    up(formed, keeps_firewalls=True)
    return formed


def admitted(host):
    return "".join(address[-1] for address in json.loads(host.files[f"{NOTES}/firewall"])["addresses"])


def add_host(fleet, **wish):
    run = forming.Forming([fleet.hosts["a"], fleet.hosts.get("d") or fleet.add("d")], Wish(managers=("a",), **wish))
    run.form(run.install(run.plan()))


def test_firewalls_stay_untouched_unless_a_run_has_asked(formed):
    up(formed)
    assert not any(f"{NOTES}/firewall" in host.files for host in formed.remotes)


def test_a_new_host_is_admitted_by_the_nodes_that_the_command_does_not_name(walled, capsys):
    add_host(walled)
    assert "Note: c gets a firewall" in capsys.readouterr().out
    assert [admitted(host) for host in walled.remotes] == ["1234"] * 4
    assert "systemctl enable" in "".join(walled.hosts["d"].inputs)


def test_a_node_whose_login_fails_stops_the_run_before_any_change(walled):
    walled.hosts["c"].errors["uname"] = "permission denied"
    with pytest.raises(ShoalError, match=r"node c must change too.*\(permission denied\)"):
        add_host(walled)
    add_host(walled, keeps_firewalls=False)
    assert admitted(walled.hosts["a"]) == "123"


def test_a_replaced_host_is_no_longer_admitted(walled, packages, capsys):
    walled.hosts["c"].is_off = True
    walled.add("new")
    replace(walled, packages, "c")
    assert [admitted(walled.hosts[name]) for name in ("a", "b", "new")] == ["124"] * 3
    assert "node c is down" in capsys.readouterr().out


def test_new_addresses_take_the_place_of_the_old(walled):
    for host, last in zip(walled.remotes, "789", strict=True):
        host.address = f"10.0.0.{last}"
    run = forming.Forming(walled.remotes, Wish(managers=("a", "b")))
    run.settle_firewalls(run.form(run.install(run.plan())))
    assert [admitted(host) for host in walled.remotes] == ["789"] * 3


def test_a_laptop_that_cannot_judge_claims_nothing(formed, capsys):
    up(formed, keeps_firewalls=True)
    said = capsys.readouterr().out
    assert said.count("not tried: that strangers don't reach 2377/tcp and 4789/udp, because SSH goes through") == 3
    assert (said.count("not tried: that the rules of the next boot"), ": tried" in said) == (6, False)


def test_a_problem_fails_the_command_only_after_the_new_host_has_joined(walled, packages, capsys):
    walled.hosts["c"].is_off = True
    walled.add("new").failing["-I - "] = "stopped"
    with pytest.raises(ShoalError, match="their firewalls have the problems"):
        replace(walled, packages, "c")
    assert "new: problem: the rules of the next boot close 2377/tcp to the node" in capsys.readouterr().out
    assert "remove c" in walled.events


def test_a_change_is_only_kept_after_a_new_login(fleet):
    host = fleet.add("a")
    host.errors["ControlPath=none"] = "timed out"
    with pytest.raises(ShoalError, match=r"timed out\n.*has undone that"):
        up(fleet, "a", keeps_firewalls=True)
    undoing, changing = host.inputs
    assert ("nft delete table" in undoing, "policy drop" in changing, len(host.files)) == (True, True, 1)


@pytest.mark.parametrize(
    ("lines", "text"),
    [("filter iptables", "iptables-persistent"), ("filter iptables /etc/rules", "")],
)
def test_rules_that_a_reboot_would_change_are_refused(fleet, lines, text):
    fleet.add("a").more_survey = lines
    obstacles = forming.Forming(fleet.remotes, Wish(managers=("a",), keeps_firewalls=True)).plan().obstacles
    assert [text in each for each in obstacles] == [True] * bool(text)


def test_only_input_chains_that_drop_and_are_not_of_iptables_count_as_nftables(fleet):
    chains = [("host", "in", "input"), ("host", "on", "forward"), ("filter", "INPUT", "input")]
    dropping = {"family": "ip", "type": "filter", "policy": "drop"}
    ruleset = [{"chain": dropping | dict(zip(("table", "name", "hook"), each, strict=True))} for each in chains]
    fleet.add("a").more_survey = f"filter ufw; reboot\nruleset {json.dumps({'nftables': ruleset})}"
    assert survey(fleet.hosts["a"]).firewalls == ("nftables ip host in",)


@pytest.mark.parametrize("tunnel", ["", "tunnel"])
def test_a_new_firewall_keeps_the_way_in_and_names_what_it_closes(tunnel):
    host = parse_survey("a", f"ssh 2222\nssh \ntcp 0:08AE\ntcp 0:18EB\nudp 0:04AA\nudp 0:12B5\n{tunnel}")
    script = keeping_script(rules_for(host, [], Ports(), {}))
    assert "tcp dport 2222 accept" in script
    assert ("udp dport 1194 accept" in script, "4789 accept" in script) == (bool(tunnel), False)
    closed = "6379/tcp" if tunnel else "1194/udp, 6379/tcp"
    assert firewall_note(host, Ports()).endswith(f"that closes {closed}, where programs listen")


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
@pytest.mark.parametrize(
    ("address", "is_named"),
    [
        ("00000000", True),
        ("7F00000A", True),
        ("000000FD00000000000000007F00007F", True),
        ("3500007F", False),
        ("00000000000000000000000001000000", False),
        ("0000000000000000FFFF00000100007F", False),
    ],
)
def test_every_listener_beyond_loopback_is_named(protocol, address, is_named):
    note = firewall_note(parse_survey("a", f"{protocol} {address}:1538\nudp 00000000:0044"), Ports())
    assert note.endswith(f"closes 5432/{protocol}, where programs listen" if is_named else "ports 80 and 443")


@pytest.mark.parametrize("name", KINDS)
def test_each_firewall_is_changed_kept_and_advised_in_its_own_terms(name):
    program = {"ufw": "ufw ", "fir": "firewall-cmd ", "ipt": "iptables ", "nft": "nft "}[name[:3]]
    host = Host(name="a", firewalls=(name,))
    before, after = (Rules(firewalls=(name,), addresses=(each, "fd00::1")) for each in ("10.0.0.1", "10.0.0.2"))
    lines = change_script(before, after).splitlines()
    removals = [line for line in lines if "delete" in line or "--remove" in line]
    keeps_itself = program in ("ufw ", "firewall-cmd ")
    assert (bool(removals), "10.0.0.2" in keeping_script(after)) == (keeps_itself, not keeps_itself)
    assert removals == [line for line in lines if "10.0.0.1" in line]
    assert all(text in "".join(lines) for text in (program, "10.0.0.2", "443"))
    assert ("fd00::1" in "".join(lines)) == (" ip " not in name and program != "iptables ")
    assert ("policy drop" in "".join(lines)) == (name == OWN_FIREWALL)
    undoing = change_script(after, Rules()).splitlines()
    assert {line.startswith(program) and line.endswith("|| true") for line in undoing} == {True}
    assert ("delete table" in undoing[0]) == (name == OWN_FIREWALL)
    assert ("delete" in undoing_script(Rules(), after), "ufw reload" in undoing_script(before, after)) == (
        name == OWN_FIREWALL,
        name == "ufw",
    )
    advice = opening_advice(host, "2377/tcp", ["10.0.0.2"], is_kept=False)
    assert (f"({program}" in advice, "persistent save" in advice) == (True, program == "iptables ")
    assert program not in opening_advice(host, "2377/tcp", ["10.0.0.2"], is_kept=True)


@pytest.mark.parametrize("lines", ["", "filter ufw"])
def test_closed_web_ports_are_named(formed, monkeypatch, capsys, lines):
    monkeypatch.setattr(forming, "closed_web_ports", lambda _, host: ["443/tcp"] * (host.name == "b"))
    formed.hosts["b"].more_survey = lines
    (run := forming.Forming(formed.remotes, Wish(managers=("a", "b")))).plan()
    run.warn_of_web_ports()
    (line,) = capsys.readouterr().out.splitlines()
    assert (line.startswith("b: warning: this machine doesn't reach 443/tcp"), "own firewall" in line) == (
        True,
        bool(lines),
    )


def test_the_advice_opens_shoals_own_filter_too():
    host = parse_survey("a", 'filter ufw\nfirewall {"firewalls": ["ufw", "nftables inet fleet_ports input"]}')
    assert (
        "--firewall must follow (ufw prepend allow from 10.0.0.2 to any port 2377 proto tcp; "
        "nft insert rule inet fleet_ports input ip saddr 10.0.0.2 tcp dport 2377 accept)"
    ) in opening_advice(host, "2377/tcp", ["10.0.0.2"], is_kept=False)
