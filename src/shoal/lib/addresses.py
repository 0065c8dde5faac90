"""Addresses as text: their version of IP, and host and port in one, as in `10.0.0.1:2377` and `[fd00::1]:2377`."""

from __future__ import annotations

# hosts that mean every address of this one
EVERYWHERE = ("", "0.0.0.0", "::")  # noqa: S104
MAX_PORT = 65_535
_MAPPED = "::ffff:"


def version_of(address: str) -> int:
    """Return the version of IP, 4 or 6, of a subnet or of an address without a port."""
    return 6 if ":" in address else 4


def join_address(host: str, port: int | str) -> str:
    """Return host and port, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def host_of(address: str) -> str:
    """Return the host of an address with a port, without brackets."""
    return address.rpartition(":")[0].strip("[]")


def without_mapping(host: str) -> str:
    """Return a client's address; a socket for both families shows one of IPv4 as `::ffff:10.0.0.1`."""
    return host.removeprefix(_MAPPED) if host.startswith(_MAPPED) and "." in host else host
