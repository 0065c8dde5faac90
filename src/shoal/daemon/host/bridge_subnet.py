"""Chooses the subnet of the predefined bridge, and remembers it, so that it stays the same while it is free."""

from __future__ import annotations

import ipaddress
import itertools
from collections.abc import Sequence
from pathlib import Path

from shoal.lib.files import write_atomically
from shoal.model.network_defaults import AddressPool

# of each address pool: if none of these is free, the next pool is tried
MAX_SUBNETS = 64


def candidates(pools: Sequence[AddressPool]) -> tuple[str, ...]:
    """Return the first IPv4 subnets of the administrator's address pools."""
    return tuple(
        str(subnet)
        for pool in pools
        if ":" not in pool.base
        for subnet in itertools.islice(ipaddress.IPv4Network(pool.base).subnets(new_prefix=pool.size), MAX_SUBNETS)
    )


def recall(path: Path) -> str:
    """Return the subnet that `remember` has written, empty if there is none."""
    try:
        return str(ipaddress.IPv4Network(path.read_text().strip()))
    except (OSError, ValueError):
        return ""


def remember(path: Path, subnet: str) -> None:
    """Write the subnet in use to a file, if it has changed."""
    if recall(path) != subnet:
        path.parent.mkdir(exist_ok=True, mode=0o700)
        write_atomically(path, f"{subnet}\n".encode(), sync=False)
