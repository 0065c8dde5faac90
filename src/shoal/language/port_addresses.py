"""The syntax of the label that limits published ports to addresses: `127.0.0.1:8080,[::1]:53/udp,127.0.0.1::80`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from ipaddress import ip_address
from typing import NamedTuple

from shoal.language.ports import PROTOCOLS
from shoal.lib.addresses import MAX_PORT

PORT_ADDRESSES_LABEL = "shoal.port-addresses"
_ENTRY = re.compile(r"(\[[^\]%]+\]|[^:]+):(:?)([0-9]{1,5})(?:/(\w+))?")


class PortKey(NamedTuple):
    """Names a port of a service by its published number, or by its target if the swarm chooses that number."""

    protocol: str
    number: int
    is_target: bool = False


def port_key(protocol: str, published_port: int, target_port: int) -> PortKey:
    """Return the key of a port as it was asked for."""
    return PortKey(protocol or "tcp", published_port or target_port, is_target=not published_port)


def parse_port_addresses(text: str) -> Mapping[PortKey, tuple[str, ...]]:
    """Return the addresses of each port. Raises ValueError."""
    found: dict[PortKey, set[str]] = {}
    for word in filter(None, (part.strip() for part in text.split(","))):
        match = _ENTRY.fullmatch(word)
        if match is None or not 0 < int(match[3]) <= MAX_PORT or (match[4] or "tcp") not in PROTOCOLS:
            raise ValueError(f'"{word}": use ADDRESS:PUBLISHED[/PROTOCOL], such as 127.0.0.1:8080 or [::1]:53/udp')
        address = ip_address(match[1].strip("[]"))
        if address.is_unspecified:
            raise ValueError(f'"{word}": ports are published on all addresses anyway; remove it')
        found.setdefault(PortKey(match[4] or "tcp", int(match[3]), bool(match[2])), set()).add(str(address))
    return {key: tuple(sorted(addresses)) for key, addresses in found.items()}


def port_address_text(address: str, key: PortKey) -> str:
    """Return one entry of the label."""
    host = f"[{address}]" if ":" in address else address
    return f"{host}:{':' * key.is_target}{key.number}/{key.protocol}"
