"""What `shoal doctor` sees of a host's firewall and routes while a node's network is there."""

import sys

import msgspec
import pytest

from shoal.model.status.diagnosis import HostSetup
from tests.system.network.testbed import run

pytestmark = pytest.mark.root

LOOK = """
import msgspec
from shoal.daemon.doctor.host_facts import inspect_host
print(msgspec.json.encode(inspect_host()).decode())
"""
DROPPING = """table inet filter {
chain forward { type filter hook forward priority 0; policy drop; }
chain input { type filter hook input priority 0; policy drop; tcp dport 2377 accept; }
}
"""


def on_host(place, *command, **keywords):
    return run("nsenter", f"--net={place.host_path}", *command, **keywords).stdout


def look(place):
    return msgspec.json.decode(on_host(place, sys.executable, "-c", LOOK), type=HostSetup)


def test_what_is_wrong_around_a_daemon_is_seen(place):
    on_host(place, "nft", "-f", "-", input=DROPPING)
    driver = place.drive()
    facts = look(place)
    assert (facts.firewall.refusing, facts.firewall.flushed, facts.overlaps) == ((), (), ())
    assert [closed.port for closed in facts.firewall.closed_ports] == ["4789/udp", "51820/udp"]
    driver.end()

    driver = place.drive(settings='{"opens_firewall": false}')
    assert look(place).firewall.refusing == ("inet filter forward",)
    driver.kill()

    on_host(place, "nft", "flush", "ruleset")
    on_host(place, "ip", "route", "add", "172.17.5.0/24", "dev", "eth0")
    facts = look(place)
    assert [each.rpartition("_")[2] for each in facts.firewall.flushed][1:] == ["entry"]
    assert facts.overlaps == ("172.17.5.0/24",)
