"""What is said of a host's firewall, routes and limits."""

import pytest

from shoal.core.status.doctor.host_diagnosis import examine_host
from shoal.core.status.doctor.problems import host_problems
from shoal.model.status.diagnosis import GOOD, NOTE, PROBLEM, ClosedPort, FirewallFacts, HostSetup


def test_a_host_without_faults_has_a_good_firewall_and_nothing_else_to_say():
    (finding,) = examine_host(HostSetup(most_neighbours=65_536))
    assert (finding.check, finding.level, finding.remedy) == ("firewall", GOOD, "")


@pytest.mark.parametrize(
    ("firewall", "text", "remedy"),
    [
        ({"refusing": ("ip filter FORWARD",)}, "chain ip filter FORWARD drops", "--iptables=false"),
        ({"has_no_zone": True}, "firewalld", "--add-interface"),
        ({"flushed": ("table ip shoal_ab",)}, "table ip shoal_ab", "start it"),
        ({"lacks_iptables": True}, "legacy iptables rules", "package iptables"),
        ({"file_error": "line 3"}, "line 3", "fix the file"),
    ],
)
def test_what_is_wrong_with_the_firewall(firewall, text, remedy):
    (finding,) = examine_host(HostSetup(firewall=FirewallFacts(**firewall)))
    assert finding.level == PROBLEM
    assert text in finding.text
    assert remedy in finding.remedy


@pytest.mark.parametrize(
    ("facts", "level", "text", "remedy"),
    [
        ({"overlaps": ("172.18.0.0/24",)}, PROBLEM, "172.18.0.0/24", "restart shoald"),
        ({"has_name_servers": False}, PROBLEM, "no name server", "resolvectl dns"),
        ({"has_ipv6": False}, NOTE, "IPv4 only", "ipv6.disable"),
        ({"most_neighbours": 1024}, NOTE, "1024", "gc_thresh3"),
        ({"has_memory_controller": False}, PROBLEM, "memory limits", "cgroup_enable=memory"),
        (
            {
                "firewall": FirewallFacts(
                    closed_ports=(ClosedPort(port="4789/udp", chain="ip filter INPUT", opening="ufw allow 4789/udp"),)
                )
            },
            NOTE,
            "ip filter INPUT rejects",
            "ufw allow 4789/udp",
        ),
    ],
)
def test_what_else_is_wrong_with_a_host(facts, level, text, remedy):
    _, finding = examine_host(HostSetup(**facts))
    assert finding.level == level
    assert text in finding.text
    assert remedy in finding.remedy


def test_a_lost_port_filter_is_a_risk_of_a_node_that_still_serves():
    (problem,) = host_problems(examine_host(HostSetup(firewall=FirewallFacts(lacks_port_filter=True))))
    assert ("strangers may reach" in problem.text, "shoal-fleet.sh" in problem.remedy, problem.is_risk) == (True,) * 3
