"""Diagnoses the host's setup: firewall, routes, kernel limits."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator

from shoal.core.fleet.firewall_boot import FILTER_TABLE, LOAD_RULES
from shoal.model.status.checks import Check
from shoal.model.status.diagnosis import GOOD, NOTE, PROBLEM, CheckResult, ClosedPort, FirewallFacts, HostSetup
from shoal.model.status.remedies import RemedyStep

LEAST_NEIGHBOURS = 4096
_LET_SHOALD_OPEN = RemedyStep(
    "shoald opens it by default: remove --iptables=false from its flags, or iptables from its daemon.json, and see "
    "its log"
)
_OPEN_BY_HAND = "a firewall managed by hand must accept traffic from and to the interfaces ingh-*"


def examine_host(facts: HostSetup) -> tuple[CheckResult, ...]:
    """Return a finding for each problem, and one saying that the firewall is fine if it is."""
    return (
        *_firewall(facts.firewall),
        *_routes(facts),
        *_limits(facts),
        *examine_reboot(facts.reboot_reason),
    )


def newer_kernel(running: str, installed: Collection[str]) -> str:
    """Return the newest kernel of the running one's flavour, unless that runs. Others may be there as a spare."""
    if running not in installed:
        # the provider boots a kernel of its own
        return ""
    # a flavour is a name without its numbers: 6.1.0-18-amd64 is like 6.1.0-21-amd64, but not 6.1.0-21-cloud-amd64
    alike = (kernel for kernel in installed if re.sub(r"\d+", "", kernel) == re.sub(r"\d+", "", running))
    newest = max(alike, key=lambda kernel: [int(number) for number in re.findall(r"\d+", kernel)])
    return "" if newest == running else newest


def examine_reboot(reason: str) -> Iterator[CheckResult]:
    if reason:
        remedy = "run `shoal fleet reboot --if-required HOST...` on your own machine"
        yield CheckResult(check=Check.REBOOT.value, level=NOTE, text=f"it is pending, because {reason}", remedy=remedy)


def examine_api_port(closing: Iterable[ClosedPort]) -> Iterator[CheckResult]:
    """It is no problem of the node: tokens may be meant to arrive by another manager."""
    for closed in closing:
        text = f"this host's firewall closes {closed.port} in the chain {closed.chain}, so tokens can't connect"
        remedy = "run `shoal fleet up --firewall` with your hosts, or open the port in each manager's firewall"
        yield CheckResult(check=Check.API_PORT.value, level=NOTE, text=text, remedy=remedy)


def _firewall(facts: FirewallFacts) -> Iterator[CheckResult]:
    check = Check.FIREWALL.value
    found = [
        CheckResult.problem(
            check,
            f"the chain {chain} drops packets of containers: published ports and egress do not work",
            _LET_SHOALD_OPEN,
            RemedyStep(_OPEN_BY_HAND),
        )
        for chain in facts.refusing
    ]
    if facts.has_no_zone:
        text = "firewalld has not assigned the containers' interface to a trusted zone and rejects their traffic"
        by_hand = RemedyStep(f"{_OPEN_BY_HAND}:", "firewall-cmd --permanent --zone=trusted --add-interface=…")
        found.append(CheckResult.problem(check, text, _LET_SHOALD_OPEN, by_hand))
    if facts.lacks_iptables:
        text = "the kernel has legacy iptables rules, and the program to change them for containers is missing"
        remedy = "install the package iptables"
        found.append(CheckResult(check=check, level=PROBLEM, text=text, remedy=remedy))
    if facts.flushed:
        text = f"another program flushed rules of this node: {', '.join(facts.flushed)}"
        remedy = "shoald restores them at once: start it, or see its log"
        found.append(CheckResult(check=check, level=PROBLEM, text=text, remedy=remedy))
    if facts.file_error:
        text = f"your own firewall rules are invalid: {facts.file_error}"
        remedy = "fix the file: until then the previous rules apply, or containers are unreachable from outside"
        found.append(CheckResult(check=check, level=PROBLEM, text=text, remedy=remedy))
    yield from found or (CheckResult(check=check, level=GOOD, text="accepts packets of containers"),)
    if facts.lacks_port_filter:
        # under a name of its own, since the node still serves
        text = f"the firewall's table {FILTER_TABLE} is gone: strangers may reach the swarm's ports"
        yield CheckResult(check="swarm ports", level=PROBLEM, text=text, remedy=f"run as root: {LOAD_RULES}")
    for closed in facts.closed_ports:
        text = f"the chain {closed.chain} rejects other nodes"
        remedy = f"if this node shares a swarm with others, run this with the ADDRESS of each: {closed.opening}"
        yield CheckResult(check=f"port {closed.port}", level=NOTE, text=text, remedy=remedy)


def _routes(facts: HostSetup) -> Iterator[CheckResult]:
    for route in facts.overlaps:
        yield CheckResult(
            check="ranges",
            level=PROBLEM,
            text=f"the route {route} overlaps the address range of this node's containers",
            remedy="systemctl restart shoald: it chooses another range, and running containers continue",
        )
    if not facts.has_name_servers:
        yield CheckResult(
            check="name servers",
            level=PROBLEM,
            text="the host has no name server: containers can't resolve names outside the swarm",
            remedy="resolvectl dns LINK ADDRESS, or set one in /etc/systemd/resolved.conf (DNS=) or /etc/resolv.conf",
        )
    if not facts.has_ipv6:
        text = "disabled on this host: published ports are reachable over IPv4 only"
        yield CheckResult(check="IPv6", level=NOTE, text=text, remedy="boot without ipv6.disable=1 to enable it")


def _limits(facts: HostSetup) -> Iterator[CheckResult]:
    if facts.most_neighbours is not None and facts.most_neighbours < LEAST_NEIGHBOURS:
        yield CheckResult(
            check="neighbour table",
            level=NOTE,
            text=f"the neighbour table holds {facts.most_neighbours} entries: with more tasks, connections fail",
            remedy="shoald raises the limit at its start; otherwise sysctl -w net.ipv4.neigh.default.gc_thresh3=65536",
        )
    if not facts.has_memory_controller:
        yield CheckResult(
            check="memory limits",
            level=PROBLEM,
            text="the kernel's memory controller is disabled: memory limits have no effect",
            remedy="add cgroup_enable=memory to the kernel's command line (on a Raspberry Pi the line in "
            "/boot/firmware/cmdline.txt) and reboot",
        )
