"""Published ports and the way out where the host has a firewall of its own, and whatever is done to its rules."""

import shutil
import subprocess

import pytest

from shoal.network.firewall.entry_table import file_error
from shoal.network.settings import NetworkSettings
from tests.system.network.testbed import CLIENT_ADDRESS, HOST_ADDRESS, SOURCE, host_port, run
from tests.waiting import wait_for

pytestmark = pytest.mark.root

DROPPING = "add table inet filter; add chain inet filter forward { type filter hook forward priority 0; policy drop; }"
CLIENT_6, HOST_6 = "2001:db8:5::7", "2001:db8:5::11"


def on_host(place, *command, **keywords):
    return run("nsenter", f"--net={place.host_path}", *command, **keywords).stdout


def nft(place, text):
    return on_host(place, "nft", "-f", "-", input=text)


def publish(place, **keywords):
    """A container whose port 80 is the host's 8080; returns its path."""
    driver = place.drive(**keywords)
    path = driver.attach("task-a", host_ports=[host_port("tcp", 8080, 80), host_port("udp", 5353, 53)])["path"]
    place.serve(path, "task-a")
    place.serve(place.client_path, "outside")
    return path


def from_outside(place, address=HOST_ADDRESS):
    return {answer.split()[0] for answer in place.ask(place.client_path, "tcp", address, 8080)}


def to_outside(place, path):
    return {answer.split()[0] for answer in place.ask(path, "tcp", CLIENT_ADDRESS, 80)}


def answers_both_ways(place, path):
    return from_outside(place) == {"task-a"} and to_outside(place, path) == {"outside"}


def refuse_by_nftables(place):
    nft(place, DROPPING)


def refuse_by_rule(place):
    nft(place, DROPPING.replace("drop", "accept") + "; add rule inet filter forward counter reject")


def refuse_by_iptables(place):
    for program in ("iptables", "ip6tables"):
        on_host(place, program, "-P", "FORWARD", "DROP")


def refuse_as_ufw_does(place):
    refuse_by_iptables(place)
    on_host(place, "iptables", "-N", "ufw-reject-forward")
    on_host(place, "iptables", "-A", "ufw-reject-forward", "-j", "REJECT")
    on_host(place, "iptables", "-A", "FORWARD", "-j", "ufw-reject-forward")


FIREWALLS = [refuse_by_nftables, refuse_by_rule, refuse_by_iptables, refuse_as_ufw_does]


def needs(firewall):
    if "tables" in firewall.__name__.replace("nftables", "") and shutil.which("iptables") is None:
        pytest.skip("there is no iptables here")


@pytest.mark.parametrize("firewall", FIREWALLS)
def test_ports_and_the_way_out_pass_a_firewall_that_was_there_or_comes(place, firewall):
    needs(firewall)
    firewall(place)
    path = publish(place)
    assert answers_both_ways(place, path)
    nft(place, "flush ruleset")
    firewall(place)
    wait_for(lambda: answers_both_ways(place, path), "the rules are back, and pass the new firewall")


@pytest.mark.parametrize("firewall", FIREWALLS)
def test_a_firewall_that_is_to_be_left_alone_keeps_its_rules(place, firewall):
    needs(firewall)
    firewall(place)
    before = place.ruleset(place.host_path)
    driver = place.drive()
    driver.end()
    assert place.ruleset(place.host_path) != before
    driver = place.drive(settings='{"opens_firewall": false}')
    driver.call("close", True)
    assert place.ruleset(place.host_path).split() == before.split()


def test_without_iptables_its_chains_are_opened_all_the_same(place, tmp_path):
    needs(refuse_by_iptables)
    refuse_by_iptables(place)
    (tmp_path / "nft").symlink_to(shutil.which("nft"))
    path = publish(place, path=str(tmp_path))
    assert answers_both_ways(place, path)


def test_ports_on_ipv6_pass_a_firewall(place):
    for name, address in ((place.client, CLIENT_6), (place.host, HOST_6)):
        run("ip", "-n", name, "addr", "add", f"{address}/64", "dev", "eth0", "nodad")
    nft(place, DROPPING.replace("forward", "input"))
    nft(place, "add rule inet filter input ct state established accept")
    nft(place, "add rule inet filter input icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept")
    publish(place)
    wait_for(lambda: from_outside(place, HOST_6) == {"task-a"}, "the process that answers is there, and reached")
    closed = {answer.split()[0] for answer in place.ask(place.client_path, "tcp", HOST_6, 8081)}
    assert closed == {"TimeoutError"}, "nothing else is opened"


def test_the_administrators_rules_come_first_and_outlive_a_flush(place):
    rules = place.root / "firewall.nft"
    settings = f'{{"firewall_file": "{rules}"}}'
    rules.write_text(
        f"chain incoming {{\n  meta l4proto tcp ct original proto-dst 8080 ip saddr {CLIENT_ADDRESS} drop\n}}"
    )
    path = publish(place, settings=settings)
    assert from_outside(place) == {"TimeoutError"}
    assert to_outside(place, path) == {"outside"}
    nft(place, "flush ruleset")
    wait_for(lambda: "jump incoming" in place.ruleset(place.host_path), "the rules are back")
    # the balancer's table returns after the administrator's rules, and until then the host refuses the port
    answers = wait_for(lambda: from_outside(place) - {"ConnectionRefusedError"}, "the port is published again")
    assert answers == {"TimeoutError"}
    rules.write_text(f"chain outgoing {{ ip daddr {CLIENT_ADDRESS} reject; }}")
    wait_for(lambda: from_outside(place) == {"task-a"}, "the new file counts")
    assert to_outside(place, path) == {"ConnectionRefusedError"}


@pytest.mark.logs_errors("nft refuses the administrator")
def test_a_file_that_cannot_be_read_lets_nobody_in(place):
    rules = place.root / "firewall.nft"
    rules.write_text("chain incoming { mistaken; }")
    path = publish(place, settings=f'{{"firewall_file": "{rules}"}}')
    assert from_outside(place) == {"TimeoutError"}
    assert to_outside(place, path) == {"outside"}
    assert f"{rules}:1" in place.log_text()
    rules.write_text("")
    wait_for(lambda: from_outside(place) == {"task-a"}, "the file is mended")
    rules.write_text("chain incoming { mistaken again; }")
    wait_for(lambda: place.log_text().count("nft refuses the administrator") > 1, "it is looked at")
    assert from_outside(place) == {"task-a"}, "what was in force stays"


def test_the_rules_of_the_guide_are_nfts_language(tmp_path):
    guide = (SOURCE.parent / "docs" / "how-to" / "firewall.md").read_text()
    example = next(block for block in guide.split("```") if "chain incoming {" in block)
    rules = tmp_path / "firewall.nft"
    rules.write_text(example)
    assert file_error(NetworkSettings(firewall_file=str(rules))) == ""
    rules.write_text(example.replace("saddr", "sender"))
    assert f"{rules}:4" in file_error(NetworkSettings(firewall_file=str(rules)))


def test_the_table_of_the_guide_keeps_the_host_usable_and_admits_only_nodes_to_the_swarm(place):
    guide = (SOURCE.parent / "docs" / "how-to" / "firewall.md").read_text()
    nft(place, next(block for block in guide.split("```") if "table inet filter {" in block))
    nft(place, "flush set inet filter nodes")
    place.serve(place.host_path, "host", tcp_port=22, udp_port=51820)
    place.serve(place.host_path, "host", tcp_port=2377, udp_port=4789)

    def answers(protocol, port, source=place.client_path, address=HOST_ADDRESS):
        return any(each.startswith("host ") for each in place.ask(source, protocol, address, port))

    swarm_ports = (("tcp", 2377), ("udp", 4789), ("udp", 51820))
    assert answers("tcp", 22)
    assert answers("tcp", 2377, place.host_path, "127.0.0.1")
    assert not any(answers(*each) for each in swarm_ports)
    nft(place, f"add element inet filter nodes {{ {CLIENT_ADDRESS} }}")
    assert all(answers(*each) for each in swarm_ports)


def test_a_host_whose_ipv6_is_off_publishes_on_ipv4(place):
    off = "for each in all default lo; do echo 1 > /proc/sys/net/ipv6/conf/$each/disable_ipv6; done"
    on_host(place, "sh", "-c", off)
    path = publish(place)
    assert answers_both_ways(place, path)
    nft(place, "flush ruleset")
    wait_for(lambda: answers_both_ways(place, path), "the rules are back")


def test_a_firewall_of_the_kernels_own_iptables_is_passed(place):
    if shutil.which("iptables-legacy") is None:
        pytest.skip("there is no iptables-legacy here")
    try:
        on_host(place, "iptables-legacy", "-P", "FORWARD", "DROP")
    except subprocess.CalledProcessError:
        pytest.skip("this kernel has no tables of its own for iptables")
    path = publish(place)
    assert answers_both_ways(place, path)
    # nobody tells of that
    on_host(place, "iptables-legacy", "-F", "FORWARD")
    wait_for(lambda: answers_both_ways(place, path), "the rules are back")
