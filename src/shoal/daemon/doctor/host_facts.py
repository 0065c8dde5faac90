"""Gathers facts about this host for `shoal doctor`: firewall, routes, name servers, limits.

Anything that can't be read counts as good, because another check reports the cause. Blocking; changes nothing.
"""

from __future__ import annotations

import os
import re
import socket
from ipaddress import IPv4Network
from pathlib import Path

from shoal.core.fleet.firewall_boot import FILTER_TABLE
from shoal.core.fleet.hosts import NOTES
from shoal.core.status.doctor.host_diagnosis import newer_kernel
from shoal.engine.runtime.root.resolv_conf import read_host_files
from shoal.errors import ShoalError
from shoal.model.netstate import WIREGUARD_PORT
from shoal.model.status.diagnosis import ClosedPort, FirewallFacts, HostSetup
from shoal.network.firewall.accept_rules import blocking_chains, is_in_firewalld_zone
from shoal.network.firewall.closed_ports import closed_ports
from shoal.network.firewall.entry_table import file_error
from shoal.network.firewall.host_firewall import LEGACY, find_program, has_legacy_rules, read_ruleset
from shoal.network.kernel import rtnetlink
from shoal.network.kernel.features import host_has_ipv6
from shoal.network.kernel.netlink import ROUTE, Socket
from shoal.network.names.upstream import read_servers
from shoal.network.settings import NetworkSettings

SWARM_PORTS = (("tcp", 2377), ("udp", 4789), ("udp", WIREGUARD_PORT))
NEIGHBOURS = Path("/proc/sys/net/ipv4/neigh/default/gc_thresh3")
CGROUPS, CONTROLLERS = Path("/sys/fs/cgroup/cgroup.controllers"), Path("/proc/cgroups")
FLEET_RULES = Path(NOTES, "firewall")
_HOST_LINK = re.compile(r"ingh-([0-9a-f]{6})")


def inspect_host() -> HostSetup:
    """Return the facts about this host."""
    links = {match[0]: match[1] for _, name in socket.if_nameindex() if (match := _HOST_LINK.fullmatch(name))}
    resolver = read_host_files()
    return HostSetup(
        firewall=_inspect_firewall(links),
        overlaps=_overlaps(tuple(links)),
        most_neighbours=_number(NEIGHBOURS),
        has_ipv6=host_has_ipv6(),
        has_name_servers=has_name_servers(resolver.own, resolver.uplink),
        has_memory_controller=has_memory_controller(_read(CGROUPS), _read(CONTROLLERS)),
        reboot_reason=reboot_reason(),
    )


def chains_that_close(tcp_port: int) -> tuple[ClosedPort, ...]:
    try:
        return closed_ports(read_ruleset(NetworkSettings().nft_command), [("tcp", tcp_port)])
    except ShoalError:
        return ()


def reboot_reason() -> str:
    """Return why the host should be rebooted. Only Ubuntu, and Debian with unattended-upgrades, leave the file."""
    installed = [path.name.removeprefix("vmlinuz-") for path in Path("/boot").glob("vmlinuz-*")]
    if kernel := newer_kernel(os.uname().release, installed):
        return f"kernel {kernel} is installed and doesn't run"
    return "an update has created /run/reboot-required" if Path("/run/reboot-required").exists() else ""


def _inspect_firewall(links: dict[str, str]) -> FirewallFacts:
    """Return facts about the firewall; `links` maps each daemon's host interface to the mark in its kernel names."""
    settings = NetworkSettings()
    try:
        ruleset = read_ruleset(settings.nft_command)
    except ShoalError:
        return FirewallFacts()
    tables = {(item["table"]["family"], item["table"]["name"]) for item in ruleset if "table" in item}
    wanted = [
        (family, f"shoal_{mark}{suffix}")
        for mark in links.values()
        for family, suffix in (("ip", ""), ("inet", "_entry"))
    ]
    return FirewallFacts(
        refusing=tuple(dict.fromkeys(chain for link in links for chain in blocking_chains(ruleset, link))),
        flushed=tuple(f"table {family} {name}" for family, name in wanted if (family, name) not in tables),
        has_no_zone=any(is_in_firewalld_zone(ruleset, link) is False for link in links),
        closed_ports=closed_ports(ruleset, SWARM_PORTS),
        lacks_iptables=bool(links) and has_legacy_rules(4) and find_program(4, LEGACY) is None,
        lacks_port_filter=FILTER_TABLE in _read(FLEET_RULES) and tuple(FILTER_TABLE.split()) not in tables,
        file_error=file_error(settings),
    )


def _overlaps(links: tuple[str, ...]) -> tuple[str, ...]:
    """Return routes of other interfaces that overlap the subnets behind `links`."""
    channel = Socket(ROUTE)
    try:
        own = frozenset(rtnetlink.link_index(channel, link) for link in links)
        others = rtnetlink.routed_networks(channel, own)
        every = rtnetlink.routed_networks(channel, frozenset())
    except OSError:
        return ()
    finally:
        channel.close()
    for other in others:
        every.remove(other)
    ranges = [network for network in every if network.prefixlen < IPv4Network("0.0.0.0/32").prefixlen]
    return tuple(
        str(other)
        for other in others
        if any(other.overlaps(own) and other.prefixlen >= own.prefixlen for own in ranges)
    )


def has_name_servers(host_text: str, resolved_text: str) -> bool:
    """Return whether resolv.conf leads to a name server, either directly or through systemd-resolved."""
    servers = [server for server in read_servers(host_text) if "nameserver" in host_text]
    if all(server == "127.0.0.53" for server in servers):
        return "nameserver" in resolved_text
    return True


def has_memory_controller(unified: str, controllers: str) -> bool:
    """Return whether memory limits work, from the controller lists of cgroups v2 and v1; True if both are empty."""
    if unified:
        return "memory" in unified.split()
    lines = [line.split() for line in controllers.splitlines()]
    return all(words[3] == "1" for words in lines if words[0] == "memory") and (
        not lines or any(words[0] == "memory" for words in lines)
    )


def _number(path: Path) -> int | None:
    text = _read(path).strip()
    return int(text) if text.isdecimal() else None


def _read(path: Path) -> str:
    try:
        return path.read_text("utf-8", "replace")
    except OSError:
        return ""
