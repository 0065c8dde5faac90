"""Finds the chains of iptables and nftables that drop what none of their rules names. Pure.

It follows a new packet from a stranger, to a port that no rule mentions, through all jumps. A rule that depends on
anything else, such as fail2ban's on the sender, doesn't apply to that packet.
"""

from __future__ import annotations

import enum
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from shoal.core.fleet.hosts import Ports
from shoal.model.base import Struct

Item = Mapping[str, Any]
_PROTOCOLS = ("tcp", "udp")
# links that no stranger's packets arrive on
_INNER_LINKS = ("lo", "ingh-", "shl", "shi", "docker", "br-", "veth", "virbr")
_IPTABLES_VERDICTS = {"ACCEPT": "accept", "DROP": "drop", "REJECT": "drop", "RETURN": "return"}
_IPTABLES_WITHOUT_CONDITION = ("-m", "--comment", "--reject-with", "--limit", "--limit-burst")
_NFTABLES_VERDICTS = {"accept": "accept", "drop": "drop", "reject": "drop", "return": "return"}


class _Applies(enum.IntEnum):
    """To which of these packets a rule applies. Some: it depends on their link, or on a range of ports."""

    NONE = 0
    SOME = 1
    ALL = 2


class _Rule(Struct):
    """`action`: accept, drop, return, or else jump or goto with a `target`."""

    applies: _Applies
    action: str
    target: str = ""


def _outcome(chains: Mapping[str, Sequence[_Rule]], name: str) -> str:
    """Return drop if a chain drops some packets, accept if it accepts all, or return. The kernel allows no circles."""
    for rule in chains.get(name, ()):
        if rule.applies == _Applies.NONE:
            continue
        outcome = _outcome(chains, rule.target) if rule.target else rule.action
        continues = rule.action == "jump" and outcome == "return"
        if outcome == "drop" or (rule.applies == _Applies.ALL and not continues):
            return outcome
    return "return"


def _if(is_met: bool, *, is_negated: bool) -> _Applies:
    return _Applies.ALL if is_met != is_negated else _Applies.NONE


def _on_links(links: Iterable[object], *, is_negated: bool) -> _Applies:
    if all(str(link).startswith(_INNER_LINKS) for link in links):
        return _if(False, is_negated=is_negated)
    return _Applies.SOME


def _to_ports(ranges: Iterable[Sequence[int | str]], *, is_negated: bool) -> _Applies:
    """A range doesn't name the ports in it, so it may close the swarm's without anybody having meant them."""
    ports = Ports()
    if any(int(first) <= port <= int(last) for first, last in ranges for port in (ports.node, ports.data)):
        return _Applies.SOME
    return _if(False, is_negated=is_negated)


def iptables_drops(listing: Sequence[str], *, has_ufw: bool) -> bool:
    """Whether INPUT drops by default, given the lines of `iptables -S`. The policy and ufw's chains may be ufw's."""
    if "-P INPUT DROP" in listing and not has_ufw:
        return True
    rules = [_words(line) for line in listing if line.startswith("-A ")]
    for protocol in _PROTOCOLS:
        chains: dict[str, list[_Rule]] = {}
        for _, chain, *words in rules:
            if not (has_ufw and chain.startswith("ufw-")):
                chains.setdefault(chain, []).extend(_iptables_rule(words, protocol))
        if _outcome(chains, "INPUT") == "drop":
            return True
    return False


def _words(line: str) -> list[str]:
    try:
        return shlex.split(line)
    except ValueError:
        # a comment has a line break, so the rest of the rule is unknown
        return line.split()[:2]


def _iptables_rule(words: Sequence[str], protocol: str) -> Iterator[_Rule]:
    applies, is_negated, action, target = _Applies.ALL, False, "", ""
    remaining = iter(words)
    for option in remaining:
        if option == "!":
            is_negated = True
            continue
        value = next(remaining, "")
        if option == "--tcp-flags":
            # the first word names the flags that are examined, the second those that must be set
            value = next(remaining, "")
        if option in ("-j", "-g"):
            action = _IPTABLES_VERDICTS.get(value, "jump" if option == "-j" else "goto")
            target = "" if value in _IPTABLES_VERDICTS else value
        elif option not in _IPTABLES_WITHOUT_CONDITION:
            applies = min(applies, _iptables_match(option, value, protocol, is_negated=is_negated))
        is_negated = False
    if action:
        yield _Rule(applies=applies, action=action, target=target)


def _iptables_match(option: str, value: str, protocol: str, *, is_negated: bool) -> _Applies:
    if option == "-i":
        return _on_links([value], is_negated=is_negated)
    if option in ("--dport", "--dports"):
        ranges = [each.split(":") for each in value.split(",") if ":" in each]
        return _to_ports(ranges, is_negated=is_negated)
    is_met = {
        "-p": value == protocol,
        "-s": False,
        "-d": False,
        "--state": "NEW" in value.split(","),
        "--ctstate": "NEW" in value.split(","),
        "--tcp-flags": value == "SYN",
        "--dst-type": "LOCAL" in value.split(","),
    }
    return _if(is_met[option], is_negated=is_negated) if option in is_met else _Applies.NONE


def nftables_drops(ruleset: Sequence[Item], chain: Item) -> bool:
    """Whether a base chain drops by default, given the objects of `nft --json list ruleset`."""
    if chain.get("policy") == "drop":
        return True
    rules = [item["rule"] for item in ruleset if "rule" in item]
    of_table = [rule for rule in rules if (rule["family"], rule["table"]) == (chain["family"], chain["table"])]
    for protocol in _PROTOCOLS:
        chains: dict[str, list[_Rule]] = {}
        for rule in of_table:
            chains.setdefault(rule["chain"], []).extend(_nftables_rules(rule["expr"], protocol))
        if _outcome(chains, chain["name"]) == "drop":
            return True
    return False


def _nftables_rules(statements: Iterable[Item], protocol: str, applies: _Applies = _Applies.ALL) -> Iterator[_Rule]:
    """Yield one rule, or one for each entry of a verdict map."""
    for statement in statements:
        # nft lists what it has no JSON for as text
        kind, detail = next(iter(statement.items())) if isinstance(statement, Mapping) else ("", None)
        if kind in _NFTABLES_VERDICTS:
            yield _Rule(applies=applies, action=_NFTABLES_VERDICTS[kind])
        elif kind in ("jump", "goto"):
            yield _Rule(applies=applies, action=kind, target=detail["target"])
        elif kind == "vmap" and isinstance(detail["data"], Mapping):
            for value, verdict in detail["data"]["set"]:
                match = {"match": {"op": "==", "left": detail["key"], "right": value}}
                yield from _nftables_rules([match, verdict], protocol, applies)
        elif kind == "match":
            applies = min(applies, _nftables_match(detail, protocol))
        elif kind not in ("counter", "log", "limit") or (kind == "limit" and detail.get("inv")):
            return


def _nftables_match(match: Item, protocol: str) -> _Applies:
    left, right, is_negated = match["left"], match["right"], match["op"] == "!="
    values = right.get("set", [right]) if isinstance(right, Mapping) else right
    values = values if isinstance(values, list) else [values]
    left = left if isinstance(left, Mapping) else {}
    # as in `tcp flags & (syn | ack) == syn`
    left = left.get("&", [left])[0]
    payload = left.get("payload", {})
    subject = left.get("meta", left.get("ct", {})).get("key") or payload.get("field")
    if subject in ("iif", "iifname"):
        return _on_links(values, is_negated=is_negated)
    if payload.get("protocol") in _PROTOCOLS and payload["protocol"] != protocol:
        return _Applies.NONE
    if subject == "dport":
        ranges = [each["range"] for each in values if isinstance(each, Mapping) and "range" in each]
        return _to_ports(ranges, is_negated=is_negated)
    is_met = {
        "l4proto": protocol in values,
        "protocol": protocol in values,
        "nfproto": "ipv4" in values,
        "saddr": False,
        "daddr": False,
        "pkttype": "host" in values,
        "state": "new" in values,
        "flags": values == ["syn"],
    }
    return _if(is_met[subject], is_negated=is_negated) if subject in is_met else _Applies.NONE
