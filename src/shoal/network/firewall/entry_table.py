"""The host's `entry` table: the administrator's rules for container traffic, and the way in for IPv6.

The administrator's file is included in this table, whose chains run before all that accept container traffic. It can
drop packets for good, because a drop in nftables is final, but whatever it accepts must still pass the other chains.

On IPv6, published ports are answered by a process on the host (proxy/). This table translates their packets to one
address, which the host's firewall can then accept without accepting anything else. firewalld accepts translated packets
by itself.

The gateway of routes is a process on the host, too, and its ports are translated likewise, for both versions of IP.

This host is on its own networks, as Docker's hosts are (overlay/host_links.py). The table keeps it from being a router
there: nobody else gets in through it, and containers get no further than to this host and its published ports. IPv6 may
go out there, if the host forwards it at all: the containers' usual way out has none. direct_access.py has the
exceptions.

Only nodes reach the port of VXLAN (data_path.py).

TCP segments of containers are limited to what the host's route to the other end carries. The MTU of a container's link
can't do that alone: routes differ, and the host's MTU may change. Nor can
ICMP errors, which many networks drop.

Blocking: runs in the network's worker thread only.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection
from pathlib import Path

import structlog

from shoal.errors import Unavailable
from shoal.model.routes import HTTP_PORT, HTTPS_PORT
from shoal.network.firewall import data_path, direct_access
from shoal.network.firewall.data_path import DataPathRules
from shoal.network.firewall.direct_access import DirectAccess
from shoal.network.ingress.balancer import RULES_MISSING
from shoal.network.ingress.port_batches import port_key
from shoal.network.ingress.sandbox import IngressSandbox
from shoal.network.kernel import nft, rtnetlink
from shoal.network.kernel.features import host_has_ipv6
from shoal.network.kernel.nfnetlink import FAMILY_INET, Batch, commit, count_rules, element
from shoal.network.kernel.nft import HANDSHAKE, LIMIT_SEGMENTS, delete_table, nat_chains, replace_table
from shoal.network.settings import KernelNames, NetworkSettings

_log = structlog.get_logger(__name__)

Port = tuple[str, int]
IPV6_DNAT_RULE = "    meta nfproto ipv6 fib daddr type local meta l4proto . th dport @published dnat ip6 to {address}\n"
# containers' addresses for IPv6 are known to nobody outside
IPV6_EXIT_RULE = "    meta nfproto ipv6 iifgroup {links} ip6 saddr != @routed6 masquerade\n"
CHECK_RULESET = 'table inet check {{\nchain incoming {{\n}}\nchain outgoing {{\n}}\ninclude "{file}"\n\n}}\n'
DROP_INCOMING = "  chain incoming {\n    drop\n  }\n"


def render_entry(
    names: KernelNames,
    ports: Collection[Port],
    admin_rules: str,
    has_ipv6: bool = True,
    access: DirectAccess | None = None,
    accepted_mark: tuple[int, int] | None = None,
    data_path_rules: DataPathRules | None = None,
    gateway_address: str = "",
) -> str:
    """Return the ruleset that makes the table.

    Args:
        names: of the daemon.
        ports: protocol and number of the ports that the proxy answers on IPv6.
        admin_rules: the administrator's chains `incoming` and `outgoing`, or a line that includes their file.
        has_ipv6: False leaves out what a kernel without IPv6 may refuse.
        access: what other hosts reach at the addresses of containers.
        accepted_mark: value and mask of the mark with which they reach unpublished ports there.
        data_path_rules: who reaches the port of VXLAN.
        gateway_address: the host's IPv4 address to which ports 80 and 443 are translated; empty: no gateway has them.
    """
    link, address = f'"{names.host_link}"', names.entry_address
    access = access or DirectAccess()
    elements = ", ".join(f"{protocol} . {number}" for protocol, number in sorted(ports))
    entries = nat_chains("prerouting", -100, IPV6_DNAT_RULE.format(address=address) if has_ipv6 else "", "entries")
    exits = nat_chains("postrouting", 100, IPV6_EXIT_RULE.format(links=names.open_group), "exits") if has_ipv6 else ""
    body = f"""  set published {{
    type inet_proto . inet_service
{f"    elements = {{ {elements} }}" if elements else ""}
  }}
{direct_access.render_sets(access)}  chain incoming {{
  }}
  chain outgoing {{
  }}
{admin_rules}
{_render_gateway(names, gateway_address, has_ipv6)}\
{data_path.render(names, data_path_rules or DataPathRules())}{entries}\
{_render_segments(names)}  chain forward {{
    type filter hook forward priority -10; policy accept;
    {HANDSHAKE} jump fit_segments
    iifgroup {names.internal_group} drop
    oifgroup {names.internal_group} drop
{direct_access.render_entry(access, names.open_group, accepted_mark)}\
    iifgroup {names.open_group} oifgroup {names.open_group} drop
{direct_access.render_exit(access, names.open_group)}\
    iifgroup {names.open_group} meta nfproto ipv4 ct status & dnat == 0 drop
    oifgroup {names.open_group} ct state != {{ established, related }} drop
    oifname {link} ct direction original jump incoming
    iifname {link} ct direction original jump outgoing
  }}
{direct_access.render_translation(access, names.open_group)}\
{exits}  chain input {{
    type filter hook input priority -10; policy accept;
    ip6 daddr {address} ct direction original jump incoming
  }}
"""
    return replace_table("inet", names.entry_table, body)


def _render_gateway(names: KernelNames, address: str, has_ipv6: bool) -> str:
    """Return the chains for routes. They come after those of published ports, which may take either port."""
    if not address:
        return ""
    ports = f"tcp dport {{ {HTTP_PORT}, {HTTPS_PORT} }}"
    rules = f"    meta nfproto ipv4 fib daddr type local {ports} dnat ip to {address}\n"
    if has_ipv6:
        rules += f"    meta nfproto ipv6 fib daddr type local {ports} dnat ip6 to {names.entry_address}\n"
    return f"""{nat_chains("prerouting", -99, rules, "gateway_entries")}  chain gateway_input {{
    type filter hook input priority -10; policy accept;
    ip daddr {address} {ports} ct direction original jump incoming
  }}
"""


def _render_segments(names: KernelNames) -> str:
    """Return the chain that limits the TCP segments of containers to the MTU of the host's routes."""
    links = (f'name "{names.host_link}"', f"group {names.open_group}")
    rules = "".join(f"    {side}{link} {LIMIT_SEGMENTS} rt mtu\n" for link in links for side in ("iif", "oif"))
    return f"  chain fit_segments {{\n{rules}  }}\n"


class EntryTable:
    """Keeps the `entry` table in the kernel."""

    def __init__(self, ingress: IngressSandbox) -> None:
        self._ingress = ingress
        self._file = Path(ingress.settings.firewall_file)
        self._ports: frozenset[Port] = frozenset()
        self._has_ipv6 = False
        self._access = DirectAccess()
        self._data_path = DataPathRules()
        self._is_gateway_open = False
        self._read = b""
        self._rule_count = 0

    def load(self, data_path_rules: DataPathRules | None = None, is_gateway_open: bool | None = None) -> None:
        """Replace the table in one transaction. None: as before.

        `is_gateway_open`: a gateway listens on ports 80 and 443.

        If nft refuses the administrator's file, the rules that are in force stay. If none are, containers cannot be
        reached from outside until the file is corrected, since it may have been meant to keep someone out.
        """
        if data_path_rules is not None:
            self._data_path = data_path_rules
        if is_gateway_open is not None:
            self._is_gateway_open = is_gateway_open
        command = self._ingress.settings.nft_command
        self._has_ipv6 = self._add_address()
        self._read = _content(self._file)
        # the second newline is for a file whose last line has none
        included = f'include "{self._file}"\n' if self._read.strip() else ""
        try:
            nft.load(command, self._render(included))
        except Unavailable as error:
            if not included:
                raise
            in_force = self._rule_count > 0 and self._count() == self._rule_count
            _log.error(
                "nft refuses the administrator's firewall file", reason=error.message, earlier_rules_stay=in_force
            )
            if not in_force:
                nft.load(command, self._render(DROP_INCOMING))
        # if there are none, another program flushed them just now; its event makes the watcher load them again
        self._rule_count = self._count() or RULES_MISSING

    def _render(self, admin_rules: str) -> str:
        names, mark = self._ingress.names, self._ingress.settings.accepted_mark
        gateway = self._ingress.addresses.host_link_address if self._is_gateway_open else ""
        return render_entry(
            names, self._ports, admin_rules, self._has_ipv6, self._access, mark, self._data_path, gateway
        )

    def repair(self) -> None:
        """Load the table again if rules are missing from it or the administrator's file has changed."""
        if self._count() != self._rule_count or _content(self._file) != self._read:
            self.load()

    def set_ports(self, ports: Collection[Port]) -> None:
        """Set the ports that the proxy answers on IPv6."""
        wanted = frozenset(ports)
        if wanted == self._ports:
            return
        batch = Batch(self._ingress.names.entry_table, FAMILY_INET)
        batch.delete_elements("published", [element(port_key(*port)) for port in sorted(self._ports - wanted)])
        batch.add_elements("published", [element(port_key(*port)) for port in sorted(wanted - self._ports)])
        self._ports = wanted
        try:
            commit(self._ingress.host_rules, batch)
        except OSError:
            # the table is gone or changed: load all of it
            self.load()

    def set_direct_access(self, access: DirectAccess) -> None:
        """Set what other hosts reach at the addresses of containers."""
        if access != self._access:
            self._access = access
            self.load()

    def set_data_path(self, rules: DataPathRules) -> None:
        """Set who reaches the port of VXLAN."""
        before = self._data_path
        if rules == before:
            return
        if rules == before._replace(sources=rules.sources):
            batch = Batch(self._ingress.names.entry_table, FAMILY_INET)
            data_path.change_sources(batch, before.sources, rules.sources)
            # if the table is gone or changed, all of it is loaded
            with contextlib.suppress(OSError):
                commit(self._ingress.host_rules, batch)
                self._data_path = rules
                return
        try:
            self.load(rules)
        except BaseException:
            # so that the same rules do not count as loaded when they come again
            self._data_path = before
            raise

    def remove(self) -> None:
        """Delete the table and the address."""
        nft.load(self._ingress.settings.nft_command, delete_table("inet", self._ingress.names.entry_table))
        entry = rtnetlink.delete_address(rtnetlink.LOOPBACK_INDEX, self._ingress.names.entry_address, 128)
        self._ingress.host_links.execute([entry])
        self._ports, self._rule_count = frozenset(), 0

    def _add_address(self) -> bool:
        """Give the host the address for incoming IPv6 traffic. False: the host has no IPv6, or has it turned off."""
        ingress = self._ingress
        if not ingress.settings.answers_ipv6 or not host_has_ipv6():
            return False
        try:
            entry = rtnetlink.add_address(rtnetlink.LOOPBACK_INDEX, ingress.names.entry_address, 128)
            ingress.host_links.execute([entry])
        except OSError as error:
            _log.info("published ports answer on IPv4 only, as this host has IPv6 turned off", reason=str(error))
            return False
        return True

    def _count(self) -> int:
        return count_rules(self._ingress.host_rules, FAMILY_INET, self._ingress.names.entry_table)


def file_error(settings: NetworkSettings) -> str:
    """Return nft's complaint about the administrator's file, empty if there is none. Changes nothing."""
    if not _content(Path(settings.firewall_file)).strip():
        return ""
    try:
        nft.load(settings.nft_command, CHECK_RULESET.format(file=settings.firewall_file), check_only=True)
    except Unavailable as error:
        return error.message
    return ""


def _content(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""
