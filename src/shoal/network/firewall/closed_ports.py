"""Tells which of the swarm's ports the host's firewall closes to other nodes, judging by its rules. Pure.

A port counts as closed if a chain drops packets by default and none of the rules reachable from it could accept the
port. In doubt it counts as open.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from shoal.model.status.diagnosis import ClosedPort
from shoal.network.firewall.accept_rules import FIREWALLD_TABLE, INPUT, IPTABLES_TABLE, Item, dropping_chains

# firewalld's zones for links to containers and virtual machines
_GUEST_ZONES = ("shoal", "docker", "libvirt", "libvirt-routed")
# links that no other node's packets arrive on
_INNER_LINKS = ("lo", "ingh-", "shl", "shi", "docker", "veth", "virbr")


def closed_ports(ruleset: Iterable[Item], ports: Iterable[tuple[str, int]]) -> tuple[ClosedPort, ...]:
    """Return the ports (protocol, number) that other hosts cannot reach over IPv4, with the command that opens each."""
    items = list(ruleset)
    found = []
    for chain in dropping_chains(items, INPUT):
        if chain["family"] == "ip6":
            continue
        rules = _reachable_rules(items, chain)
        is_ufw = any(rule["chain"].startswith("ufw-") for rule in rules)
        for protocol, port in ports:
            if not any(_may_accept(rule, protocol, port) for rule in rules):
                found.append(
                    ClosedPort(
                        port=f"{port}/{protocol}",
                        chain=f"{chain['family']} {chain['table']} {chain['name']}",
                        opening=_open_command(chain, protocol, port, is_ufw),
                    )
                )
    return tuple(found)


def _reachable_rules(items: list[Item], chain: Item) -> list[Item]:
    """Return the rules of a base chain and of all chains that it leads to."""
    by_chain: dict[str, list[Item]] = {}
    for item in items:
        rule = item.get("rule")
        if rule is not None and all(rule[key] == chain[key] for key in ("family", "table")):
            by_chain.setdefault(rule["chain"], []).append(rule)
    found: list[Item] = []
    waiting, met = [str(chain["name"])], {str(chain["name"])}
    while waiting:
        rules = by_chain.get(waiting.pop(), [])
        found += rules
        targets = {target for rule in rules for target in _targets(rule["expr"])} - met
        waiting += targets
        met |= targets
    return found


def _targets(expression: object) -> Iterator[str]:
    """Yield the chains that an expression jumps to, including those in verdict maps."""
    if isinstance(expression, list):
        for each in expression:
            yield from _targets(each)
    elif isinstance(expression, Mapping):
        for key, value in expression.items():
            if key in ("jump", "goto"):
                yield value["target"]
            else:
                yield from _targets(value)


def _open_command(chain: Item, protocol: str, port: int, is_ufw: bool) -> str:
    """Return the command that admits one node. VXLAN has no authentication, so it must not admit everybody."""
    if is_ufw:
        return f"ufw allow from ADDRESS to any port {port} proto {protocol}"
    if chain["table"] == FIREWALLD_TABLE:
        rule = f"rule family=ipv4 source address=ADDRESS port port={port} protocol={protocol} accept"
        return f"firewall-cmd --permanent --add-rich-rule='{rule}' && firewall-cmd --reload"
    if chain["table"] == IPTABLES_TABLE and chain["name"] == INPUT.upper():
        return f"iptables -I INPUT -s ADDRESS -p {protocol} --dport {port} -j ACCEPT"
    place = f"{chain['family']} {chain['table']} {chain['name']}"
    return f"nft insert rule {place} ip saddr ADDRESS {protocol} dport {port} accept"


def _may_accept(rule: Item, protocol: str, port: int) -> bool:
    expressions = rule.get("expr", ())
    if not any("accept" in expression for expression in expressions):
        return False
    if rule["table"] == FIREWALLD_TABLE and any(f"_IN_{zone}" in rule["chain"] for zone in _GUEST_ZONES):
        return False
    return all(_may_match(expression, protocol, port) for expression in expressions)


def _may_match(expression: Mapping[str, Any], protocol: str, port: int) -> bool:
    match = expression.get("match")
    if match is None:
        detail = expression.get("xt")
        return not (isinstance(detail, Mapping) and detail.get("name") in ("conntrack", "state", "icmp", "tcp", "udp"))
    left, right = match["left"], match["right"]
    if not isinstance(left, Mapping):
        return True
    if "ct" in left:
        wanted = _values(right)
        return left["ct"].get("key") not in ("state", "status") or "new" in wanted
    if "meta" in left:
        key = left["meta"].get("key")
        if key in ("iif", "iifname"):
            return bool(match["op"] != "==") or not all(str(link).startswith(_INNER_LINKS) for link in _values(right))
        return key != "l4proto" or _matches(match["op"], right, protocol)
    payload = left.get("payload", {})
    if payload.get("protocol") in ("ip", "ip6"):
        is_of_protocol = payload["field"] != "protocol" or _matches(match["op"], right, protocol)
        return is_of_protocol and payload["field"] != "daddr"
    if payload.get("field") in ("sport", "type", "code"):
        return False
    if payload.get("field") == "dport":
        return payload.get("protocol") in (protocol, "th") and _matches(match["op"], right, port)
    return True


def _matches(operator: str, right: object, value: object) -> bool:
    return (value in _values(right)) != (operator == "!=")


def _values(right: object) -> list[object]:
    """Return the values that an expression names, with ranges expanded."""
    if isinstance(right, list):
        return [value for each in right for value in _values(each)]
    if isinstance(right, Mapping):
        if "range" in right:
            first, last = right["range"]
            return list(range(first, last + 1)) if isinstance(first, int) else []
        return [value for key in ("set", "elem", "val") if key in right for value in _values(right[key])]
    return [right]
