"""Published ports that are withheld, held or shared, so that another engine on the host can hand them over. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection

from shoal.errors import InvalidArgument
from shoal.lib.addresses import MAX_PORT
from shoal.model.base import replace
from shoal.model.migrate import PortGates
from shoal.model.netstate import IngressState
from shoal.network.ingress.port_state import PortState
from shoal.network.kernel.nft import delete_table, elements, replace_table

# Linux clients give up after about two minutes. Later ones are refused rather than left waiting by a forgotten hold.
HOLD_SECONDS = 300


def check_gates(gates: PortGates) -> None:
    """Raise InvalidArgument for anything but ports."""
    for field, ports in (("Withheld", gates.withheld), ("Held", gates.held), ("Shared", gates.shared)):
        for text in ports:
            found = re.fullmatch(r"([1-9][0-9]{0,4})/(tcp|udp|sctp)", text)
            if found is None or int(found[1]) > MAX_PORT:
                raise InvalidArgument(f'{field}: "{text}" is not a port: use a number and a protocol, such as 8080/tcp')


def without_ports(state: PortState, closed: Collection[str]) -> PortState:
    """Return the state without these ports, for IPv4 and IPv6 and in either mode."""
    if not closed:
        return state
    return replace(
        state,
        **{
            field: tuple(
                port for port in getattr(state, field) if f"{port.published_port}/{port.protocol}" not in closed
            )
            for field in ("balanced", "forwarded", "proxied")
        },
    )


def lacks_backends(ingress: IngressState, before: PortGates, after: PortGates) -> bool:
    """Whether a port of the mesh is about to open although the node knows no task behind it."""
    opening = {*before.withheld, *before.held} - {*after.withheld, *after.held}
    return any(f"{port.published_port}/{port.protocol}" in opening and not port.backends for port in ingress.all_ports)


def render_hold(table: str, gates: PortGates) -> str:
    """Return the table that drops the first packets of connections, before any engine translates them.

    Their clients send them again, and get through once the port is open. Established connections go on.
    """
    if not gates.held and not gates.shared:
        return delete_table("inet", table)
    rule = "ct state new fib daddr type local meta l4proto . th dport"
    chains = "".join(
        f"  chain {hook} {{\n    type filter hook {hook} priority -150; policy accept;\n"
        f"    {rule} @held drop\n    meta nfproto ipv6 {rule} @shared drop\n  }}\n"
        for hook in ("prerouting", "output")
    )
    return replace_table("inet", table, _render_set("held", gates.held) + _render_set("shared", gates.shared) + chains)


def _render_set(name: str, ports: Collection[str]) -> str:
    pairs = (text.split("/") for text in sorted(set(ports)))
    listed = elements([f"{protocol} . {number} timeout {HOLD_SECONDS}s" for number, protocol in pairs])
    return f"  set {name} {{\n    type inet_proto . inet_service\n    flags timeout\n{listed}  }}\n"
