"""Finds chains of the host's firewall that drop the containers' packets, and the rules that make them accept. Pure.

In nftables a packet must be accepted by every base chain of a hook, so a table of our own cannot overrule another one
whose policy is `drop`. The accepting rules must go into each chain that drops, as Docker's do into iptables' FORWARD.
A chain that drops only what its own rules name is left alone: the administrator may well mean the containers.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from shoal.model.base import Struct
from shoal.model.routes import HTTP_PORT, HTTPS_PORT
from shoal.network.settings import KernelNames

FORWARD, INPUT = "forward", "input"
FIREWALLD_TABLE = "firewalld"
IPTABLES_TABLE = "filter"
OWN_PREFIX = "shoal_"
FAMILIES = {"ip": (4,), "ip6": (6,), "inet": (4, 6)}
# in one chain: for both versions of IP
MAX_RULES = 6
_DROPPING = ("drop", "reject")
_NEUTRAL = ("counter", "log", "limit")

Item = Mapping[str, Any]


class AcceptRule(Struct):
    """A match to accept, written for nft and for iptables."""

    hook: str
    nft: str
    iptables: tuple[str, ...]

    @property
    def line(self) -> str:
        """The rule as `iptables -S` lists it."""
        return " ".join(("-A", self.hook.upper(), *self.iptables, "-j", "ACCEPT"))


class BaseChain(Struct):
    """Another program's base chain that drops packets by default.

    `is_of_iptables`: made by the nftables variant of iptables. `rule_comments`: the comments of its rules.
    """

    family: str
    table: str
    name: str
    hook: str
    is_of_iptables: bool = False
    rule_comments: frozenset[str] = frozenset()


class OwnRule(Struct):
    """A rule of this node in another program's chain."""

    family: str
    table: str
    chain: str
    handle: int


class FirewallNeeds(Struct):
    """What a node has, or has had, that needs more rules than every node does."""

    has_named_links: bool = False
    has_gateway: bool = False


USUAL_NEEDS, ALL_NEEDS = FirewallNeeds(), FirewallNeeds(has_named_links=True, has_gateway=True)


def needed_rules(
    names: KernelNames, hook: str, version: int, needs: FirewallNeeds = USUAL_NEEDS
) -> tuple[AcceptRule, ...]:
    """Return what a chain on a hook has to accept for a version of IP.

    IPv4 is forwarded to and from the ingress sandbox, and networks that other hosts know. IPv6 from outside ends at the
    proxy, a process on the host; from containers it is forwarded. Links whose names users have chosen are known by
    their group, for which iptables needs another module: so that is left out unless there are any. The
    gateway gets only what this node has translated for it, so the rules open nothing for another program.
    """
    if hook == FORWARD:
        # by this host's links to its own networks, the `entry` table says what may pass
        links = [(names.host_link, names.host_link)] if version == 4 else []
        links.append((f"{names.open_links}*", f"{names.open_links}+"))
        by_name = (
            AcceptRule(hook=hook, nft=f'{key} "{in_nft}"', iptables=(flag, in_iptables))
            for in_nft, in_iptables in links
            for key, flag in (("iifname", "-i"), ("oifname", "-o"))
        )
        by_group = (
            AcceptRule(hook=hook, nft=f"{key} {group}", iptables=("-m", "devgroup", flag, f"{group:#x}"))
            for group in ((names.open_group,) if needs.has_named_links else ())
            for key, flag in (("iifgroup", "--src-group"), ("oifgroup", "--dst-group"))
        )
        return (*by_name, *by_group)
    if hook == INPUT and version == 6:
        address = names.entry_address
        return (AcceptRule(hook=hook, nft=f"ip6 daddr {address}", iptables=("-d", f"{address}/128")),)
    if hook == INPUT and needs.has_gateway:
        return tuple(
            AcceptRule(
                hook=hook,
                nft=f"tcp dport {port} ct status dnat",
                iptables=("-p", "tcp", "-m", "tcp", "--dport", str(port), "-m", "conntrack", "--ctstate", "DNAT"),
            )
            for port in (HTTP_PORT, HTTPS_PORT)
        )
    return ()


def dropping_chains(ruleset: Iterable[Item], *hooks: str, include_jumping: bool = False) -> list[Item]:
    """Return the base chains that drop or reject by default, by their policy or their last rule, as nft lists them.

    Args:
        ruleset: the objects of `nft --json list ruleset`.
        hooks: of the chains.
        include_jumping: also chains of iptables that jump to others, where ufw and the like may drop packets.
    """
    items = list(ruleset)
    rules: dict[tuple[str, str, str], list[Item]] = {}
    for item in items:
        if "rule" in item:
            rule = item["rule"]
            rules.setdefault((rule["family"], rule["table"], rule["chain"]), []).append(rule)
    found = []
    for item in items:
        chain = item.get("chain", {})
        if _filters_at(chain, hooks):
            own = rules.get((chain["family"], chain["table"], chain["name"]), [])
            if (
                chain.get("policy") == "drop"
                or _ends_dropping(own)
                or (include_jumping and _is_of_iptables(chain) and _jumps(own))
            ):
                found.append(chain)
    return found


def chains_to_open(
    ruleset: Iterable[Item], own_prefix: str = OWN_PREFIX, include_jumping: bool = True
) -> tuple[BaseChain, ...]:
    """Return the chains that need accepting rules. firewalld's are left out, as it has to be told in its own way.

    Args:
        ruleset: the objects of `nft --json list ruleset`.
        own_prefix: of the names of tables that belong to a Shoal daemon.
        include_jumping: as for `dropping_chains`.
    """
    items = list(ruleset)
    owned = _owned_tables(items)
    comments: dict[tuple[str, str, str], set[str]] = {}
    for item in items:
        rule = item.get("rule", {})
        if "comment" in rule:
            comments.setdefault((rule["family"], rule["table"], rule["chain"]), set()).add(rule["comment"])
    return tuple(
        BaseChain(
            family=chain["family"],
            table=chain["table"],
            name=chain["name"],
            hook=chain["hook"],
            is_of_iptables=_is_of_iptables(chain),
            rule_comments=frozenset(comments.get((chain["family"], chain["table"], chain["name"]), ())),
        )
        for chain in dropping_chains(items, FORWARD, INPUT, include_jumping=include_jumping)
        if _is_changeable(chain, owned, own_prefix)
    )


def changeable_chains(ruleset: Iterable[Item], hook: str) -> list[Item]:
    """Return other programs' base chains on a hook that take rules from `nft`, whether or not they drop."""
    items = list(ruleset)
    owned = _owned_tables(items)
    chains = [item["chain"] for item in items if _filters_at(item.get("chain", {}), (hook,))]
    return [chain for chain in chains if _is_changeable(chain, owned, OWN_PREFIX) and not _is_of_iptables(chain)]


def _filters_at(chain: Item, hooks: Collection[str]) -> bool:
    return chain.get("hook") in hooks and chain.get("type") == "filter" and chain["family"] in FAMILIES


def _owned_tables(items: Iterable[Item]) -> set[tuple[str, str]]:
    return {_table_of(item["table"], "name") for item in items if "table" in item and _is_owned(item["table"])}


def _is_changeable(chain: Item, owned: Collection[tuple[str, str]], own_prefix: str) -> bool:
    # Only its owner may change a table that has one. While it reloads, firewalld has a second, whose name begins alike.
    return _table_of(chain, "table") not in owned and not chain["table"].startswith((FIREWALLD_TABLE, own_prefix))


def blocking_chains(ruleset: Iterable[Item], link: str) -> tuple[str, ...]:
    """Return the chains that drop forwarded packets and accept none of a link's, each as `FAMILY TABLE NAME`."""
    items = list(ruleset)
    accepting = {
        (rule["family"], rule["table"], rule["chain"])
        for rule in (item["rule"] for item in items if "rule" in item)
        if f"'{link}'" in str(rule["expr"]) and any("accept" in each for each in rule["expr"])
    }
    return tuple(
        f"{chain.family} {chain.table} {chain.name}"
        for chain in chains_to_open(items, include_jumping=False)
        if chain.hook == FORWARD and chain.family != "ip6" and (chain.family, chain.table, chain.name) not in accepting
    )


def _is_of_iptables(chain: Item) -> bool:
    return (
        chain["table"] == IPTABLES_TABLE and chain["name"] == chain["hook"].upper() and chain["family"] in ("ip", "ip6")
    )


def _table_of(item: Item, key: str) -> tuple[str, str]:
    return item["family"], item[key]


def _is_owned(table: Item) -> bool:
    flags = table.get("flags", ())
    return "owner" in ((flags,) if isinstance(flags, str) else flags)


def _verdict(rule: Item) -> str:
    """Return what an unconditional rule does, empty for a conditional one."""
    expressions = [expression for expression in rule.get("expr", ()) if next(iter(expression)) not in _NEUTRAL]
    if len(expressions) != 1:
        return ""
    kind, detail = next(iter(expressions[0].items()))
    if kind == "xt" and isinstance(detail, Mapping):
        return str(detail.get("name", "")).lower()
    return str(kind)


def _ends_dropping(rules: list[Item]) -> bool:
    return bool(rules) and _verdict(rules[-1]) in _DROPPING


def _jumps(rules: list[Item]) -> bool:
    return any("jump" in expression or "goto" in expression for rule in rules for expression in rule.get("expr", ()))


def comment_of(names: KernelNames, number: int) -> str:
    """Return the comment by which a rule of this node is recognised in another program's chain."""
    return f"{names.table} {number}"


def render_accept_rules(names: KernelNames, chains: Iterable[BaseChain], needs: FirewallNeeds = USUAL_NEEDS) -> str:
    """Return the nft commands that insert the missing rules at the top of chains, empty if none is missing."""
    lines = []
    for chain in chains:
        # a chain for both versions of IP needs each rule once
        rules = (
            each
            # those of IPv6 first: a rule's number must not change when the node gets a gateway
            for version in sorted(FAMILIES[chain.family], reverse=chain.hook == INPUT)
            for each in needed_rules(names, chain.hook, version, needs)
        )
        for number, each in enumerate({rule.nft: rule for rule in rules}.values()):
            comment = comment_of(names, number)
            if comment not in chain.rule_comments:
                chain_name = f"{chain.family} {chain.table} {chain.name}"
                lines.append(f'insert rule {chain_name} {each.nft} counter accept comment "{comment}"\n')
    return "".join(lines)


def own_rules(ruleset: Iterable[Item], names: KernelNames) -> tuple[OwnRule, ...]:
    """Return the rules that `render_accept_rules` has put into other programs' chains."""
    comments = {comment_of(names, number) for number in range(MAX_RULES)}
    rules = (item["rule"] for item in ruleset if "rule" in item)
    return tuple(
        OwnRule(family=rule["family"], table=rule["table"], chain=rule["chain"], handle=rule["handle"])
        for rule in rules
        if rule.get("comment") in comments
    )


def render_removal(rules: Iterable[OwnRule]) -> str:
    """Return the nft commands that delete rules."""
    return "".join(f"delete rule {each.family} {each.table} {each.chain} handle {each.handle}\n" for each in rules)


def missing_rules(listed: str, wanted: Collection[AcceptRule]) -> tuple[AcceptRule, ...]:
    """Return the rules that a chain of iptables lacks.

    Args:
        listed: the output of `iptables -S CHAIN`.
        wanted: the rules that it needs.
    """
    lines = set(listed.splitlines())
    return tuple(each for each in wanted if each.line not in lines)


def insert_position(listed: str) -> str:
    """Return where a chain of iptables takes an accepting rule: at the top, but after the jump to DOCKER-USER."""
    rules = [line for line in listed.splitlines() if line.startswith("-A")]
    return "2" if rules and rules[0].endswith(" -j DOCKER-USER") else "1"


def is_in_firewalld_zone(ruleset: Iterable[Item], link: str) -> bool | None:
    """Tell whether firewalld has a link in one of its zones; None if firewalld is not running here."""
    rules = [item["rule"] for item in ruleset if item.get("rule", {}).get("table") == FIREWALLD_TABLE]
    sets = [item["map"] for item in ruleset if item.get("map", {}).get("table") == FIREWALLD_TABLE]
    if not rules:
        return None
    return any(f"'{link}'" in str(each) for each in (*rules, *sets))
