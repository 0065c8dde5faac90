"""The lines of a container's /etc/hosts."""

from __future__ import annotations

# stands for the node's own addresses
HOST_GATEWAY = "host-gateway"


def with_host_gateway(hosts: tuple[str, ...], addresses: tuple[str, ...]) -> tuple[str, ...]:
    """Return lines for /etc/hosts, with one for each of the node's addresses in place of `host-gateway`."""
    return tuple(
        f"{address}{line.removeprefix(HOST_GATEWAY)}" if line.startswith(HOST_GATEWAY) else line
        for line in hosts
        for address in (addresses if line.startswith(HOST_GATEWAY) else ("",))
    )
