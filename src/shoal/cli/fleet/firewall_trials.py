"""Tries a host's firewall with packets: from this machine, and against a copy of what its next boot loads."""

from __future__ import annotations

import contextlib
import json
import socket
from pathlib import Path

from shoal.cli.fleet.remote import Remote, on_each
from shoal.cli.fleet.survey import PYTHON
from shoal.core.fleet.firewall import Rules
from shoal.core.fleet.firewall_trials import (
    COUNTING_TABLE,
    BootPacket,
    Verdict,
    boot_packets,
    counting_rules,
    judge_boot,
    judge_counts,
    loading_script,
    ports_not_tried,
    why_no_stranger,
)
from shoal.core.fleet.hosts import Host
from shoal.errors import ShoalError

PACKETS_PER_PORT = 3
PACKET_SECONDS = 0.3
_READ_COUNTERS = f"nft --json list table {COUNTING_TABLE}; nft delete table {COUNTING_TABLE}"


def try_firewall(remote: Remote, host: Host, rules: Rules) -> list[Verdict]:
    """Return what packets show about the rules that a host has just got."""
    packets = list(boot_packets(host, rules, remote.login))
    fates = on_each(lambda packet: _fate_after_boot(remote, loading_script(host, rules, packet), packet), packets)
    at_boot = judge_boot(host, rules, remote.login, dict(zip(packets, fates, strict=True)))
    return [*_try_as_stranger(remote, rules), *at_boot]


def _try_as_stranger(remote: Remote, rules: Rules) -> list[Verdict]:
    if reason := why_no_stranger(rules, remote.login, is_behind_proxy=remote.is_behind_proxy()):
        return [ports_not_tried(rules.ports.guarded, reason)]
    try:
        remote.script("nft -f -", content=counting_rules(rules).encode())
        _send_packets(remote.dialed_host(), rules.ports.guarded)
        listed = json.loads(remote.script(_READ_COUNTERS))["nftables"]
    except ShoalError as error:
        return [ports_not_tried(rules.ports.guarded, _reason(remote, error))]
    counting = [item["rule"] for item in listed if "comment" in item.get("rule", {})]
    return list(judge_counts(rules, {rule["comment"]: rule["expr"][-1]["counter"]["packets"] for rule in counting}))


def _send_packets(name: str, ports: tuple[str, ...]) -> None:
    """Send to every address of a name. Failures don't matter here: the host counts what arrives."""
    for port in ports * PACKETS_PER_PORT:
        number, protocol = port.split("/")
        kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
        with contextlib.suppress(socket.gaierror):
            for family, *_, address in socket.getaddrinfo(name, int(number), type=kind):
                with contextlib.suppress(OSError), socket.socket(family, kind) as sender:
                    sender.settimeout(PACKET_SECONDS)
                    sender.connect(address)
                    sender.send(b"\n")


def _fate_after_boot(remote: Remote, loading: str, packet: BootPacket) -> bool | str:
    """Return whether a packet passes, or why that is unknown."""
    program = Path(__file__).with_name("boot_probe.py").read_bytes()
    arguments = (loading, packet.source, packet.destination, str(packet.port))
    try:
        said = remote.run(*PYTHON, "-I", "-", *arguments, content=program)
    except ShoalError as error:
        return _reason(remote, error)
    return {b"passed": True, b"stopped": False}.get(said.strip(), "the trial gave no result")


def _reason(remote: Remote, error: ShoalError) -> str:
    return f"this failed: {error.message.removeprefix(f'{remote.name}: ')}"
