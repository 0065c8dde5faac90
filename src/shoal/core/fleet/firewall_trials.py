"""Which packets show whether a host's firewall works, now and after its next boot, and what their fate means. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from shoal.core.fleet.firewall import OWN_POLICIES, Rules
from shoal.core.fleet.firewall_boot import FIND_NFTABLES_CONF, LOAD_RULES, TRIAL_FLAG
from shoal.core.fleet.hosts import Host, Login
from shoal.model.base import Struct

COUNTING_TABLE = "inet fleet_trial"
# before and after every other chain of the input hook
_PRIORITIES = {"arrived": -1_000_000, "passed": 1_000_000}
# what `loading_script` says of a chain that its files lack
_NOT_LOADED = "no known file loads"
_BY_HAND = "try from a machine that is no node"


class Verdict(Struct):
    """A line for the user. A problem fails the command."""

    text: str
    is_problem: bool = False


class BootPacket(Struct):
    """A TCP connection to try against the rules of the next boot. Without a `destination`, the host's routes decide.

    `meaning`: what is right. `fault`: what it means if the packet fares otherwise.
    """

    source: str
    port: int
    should_pass: bool
    meaning: str
    fault: str
    destination: str = ""


def counting_rules(rules: Rules) -> str:
    """Return a table that counts strangers' packets before and after the firewalls, and decides nothing.

    Counting needs no listener, and tells a closed port from packets that went elsewhere. VXLAN would answer nobody.
    """
    lines = [f"add table {COUNTING_TABLE}", f"delete table {COUNTING_TABLE}", f"add table {COUNTING_TABLE}"]
    for stage, priority in _PRIORITIES.items():
        chain = f"{COUNTING_TABLE} {stage}"
        lines.append(f"add chain {chain} {{ type filter hook input priority {priority}; }}")
        lines.append(f'add rule {chain} iifname "lo" accept')
        for address in rules.addresses:
            family = "ip6" if ":" in address else "ip"
            lines.append(f"add rule {chain} {family} saddr {address} accept")
        for port in rules.ports.guarded:
            number, protocol = port.split("/")
            lines.append(f'add rule {chain} {protocol} dport {number} counter comment "{stage} {port}"')
    return "\n".join([*lines, ""])


def why_no_stranger(rules: Rules, login: Login, *, is_behind_proxy: bool) -> str:
    """Return why the user's machine can't send a stranger's packets to a host; empty if it can."""
    if is_behind_proxy:
        return "SSH goes through a jump host or a ProxyCommand"
    if login.client in rules.addresses:
        return f"this machine's address {login.client} is a node's"
    return ""


def ports_not_tried(ports: tuple[str, ...], reason: str) -> Verdict:
    return Verdict(text=f"not tried: that strangers don't reach {' and '.join(ports)}, because {reason}; {_BY_HAND}")


def judge_counts(rules: Rules, counts: Mapping[str, int]) -> Iterator[Verdict]:
    """Yield what the counters of `counting_rules` show, which are named by their comments."""
    reached = [port for port in rules.ports.guarded if counts[f"passed {port}"]]
    arrived = [port for port in rules.ports.guarded if counts[f"arrived {port}"]]
    closed = [port for port in arrived if port not in reached]
    unknown = tuple(port for port in rules.ports.guarded if port not in (*arrived, *reached))
    if reached:
        remedy = "find what removes or changes the table `inet fleet_ports`, and repeat this command"
        yield Verdict(text=f"problem: strangers reach {' and '.join(reached)}: {remedy}", is_problem=True)
    if closed:
        yield Verdict(text=f"tried from this machine: its firewall closes {' and '.join(closed)} to strangers")
    if unknown:
        reason = "no packet of this machine arrived as a stranger's, as behind a provider's firewall"
        yield ports_not_tried(unknown, reason)


def loading_script(host: Host, rules: Rules, packet: BootPacket) -> str:
    """Return what loads the rules of nftables and iptables as the next boot does.

    For a node's packet, it fails if a chain is missing that something unknown may load without Shoal's rules.
    """
    of_service = [FIND_NFTABLES_CONF, "nft -f $conf"] if host.loads_nftables else []
    of_iptables = [f"ip{'6' * ('6' in file)}tables-restore {file}" for file in _iptables_files(host, rules)]
    of_unit = [f"{LOAD_RULES} {TRIAL_FLAG}"] if host.has_systemd else []
    checks = [
        f"nft list chain {chain} >/dev/null 2>&1 || {{ echo '{_NOT_LOADED} {chain}' >&2; exit 1; }}"
        for chain in _administrators_chains(rules)
        if packet.should_pass and packet.port == rules.ports.node
    ]
    return "\n".join([*of_service, *of_iptables, *of_unit, *checks])


def _administrators_chains(rules: Rules) -> list[str]:
    of_others = (each for each in rules.firewalls if each not in OWN_POLICIES)
    return [each.removeprefix("nftables ") for each in of_others if each.startswith("nftables ")]


def _iptables_files(host: Host, rules: Rules) -> list[str]:
    changed = (each.removeprefix("iptables ") for each in rules.firewalls if each.startswith("iptables "))
    # one that is off may stay off
    in_force = (file for file in changed if f"iptables {file}" in host.firewalls)
    return list(dict.fromkeys((*in_force, *host.iptables_at_boot)))


def boot_packets(host: Host, rules: Rules, login: Login) -> Iterator[BootPacket]:
    """Yield the connections that must work after the next boot, and one that must not."""
    port = rules.ports.named[0]
    if login.client:
        yield BootPacket(
            source=login.client,
            destination=login.server,
            port=int(login.server_port),
            should_pass=True,
            meaning="admit your login",
            fault=f"close SSH to {login.client}, which locks you out",
        )
    if login.client and login.client not in rules.addresses:
        yield BootPacket(
            source=login.client,
            destination=login.server,
            port=rules.ports.node,
            should_pass=False,
            meaning=f"close {port} to strangers",
            fault=f"leave {port} open to strangers",
        )
    own = (*host.addresses, host.membership.address)
    other_nodes = [address for address in rules.addresses if address not in own]
    if other_nodes:
        yield BootPacket(
            source=other_nodes[0],
            port=rules.ports.node,
            should_pass=True,
            meaning=f"admit the node {other_nodes[0]}",
            fault=f"close {port} to the node {other_nodes[0]}",
        )


def judge_boot(host: Host, rules: Rules, login: Login, fates: Mapping[BootPacket, bool | str]) -> Iterator[Verdict]:
    """Yield what the next boot does. `fates`: whether each packet has passed, or why it couldn't be tried."""
    if not login.client:
        yield Verdict(
            text="not tried: that the rules of the next boot admit your login, because its address is unknown"
        )
    files = ["nftables.conf and what it includes"] if host.loads_nftables else []
    files += _iptables_files(host, rules)
    remedy = f"correct {', or '.join(files)} before it reboots" if files else "load Shoal's rules at boot"
    if host.loads_nftables:
        remedy += ", or run systemctl disable nftables if those rules are unwanted"
    for packet, fate in fates.items():
        if isinstance(fate, str):
            yield Verdict(text=f"not tried: that the rules of the next boot {packet.meaning}, because {fate}")
        elif fate != packet.should_pass:
            yield Verdict(text=f"problem: the rules of the next boot {packet.fault}: {remedy}", is_problem=True)
    if right := [packet.meaning for packet, fate in fates.items() if fate == packet.should_pass]:
        loaded = ", ".join([*["Shoal's own"] * host.has_systemd, *files]) or "none"
        yield Verdict(text=f"tried on a copy: the saved rules ({loaded}) {', '.join(right)}")
    lacks_chain = not host.loads_nftables or any(_NOT_LOADED in str(fate) for fate in fates.values())
    yield from _unloaded_files(host, _administrators_chains(rules) if lacks_chain else [])


def _unloaded_files(host: Host, unloaded_chains: list[str]) -> Iterator[Verdict]:
    if not host.has_systemd:
        yield Verdict(text=f"warning: it doesn't run systemd, so have it run `{LOAD_RULES}` at boot")
    if unloaded_chains and not host.runs_own_loader:
        yield Verdict(
            text=f"problem: the nftables service doesn't load {' and '.join(unloaded_chains)} at boot. Whatever does "
            f"must then run `{LOAD_RULES}`, or the nodes are cut off: add that to its unit, and repeat this command",
            is_problem=True,
        )
