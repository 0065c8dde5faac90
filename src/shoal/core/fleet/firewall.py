"""The commands with which each kind of firewall admits the nodes to the swarm's ports, and nobody else. Pure.

A firewall is named by words: `ufw`, `firewalld ZONE`, `iptables FILE`, or `nftables FAMILY TABLE CHAIN`. A packet must
pass all that a host has. One that has none gets `OWN_FIREWALL`, the only one in which Shoal decides about other ports.

Every host also gets `PORT_FILTER`, which drops strangers' packets to the swarm's ports. A drop in one table is final,
so no rule, zone or version of IP in another firewall can open them.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

import msgspec

from shoal.core.fleet.firewall_boot import FILTER_TABLE, boot_script, printed, replacing
from shoal.core.fleet.hosts import Host, Ports
from shoal.model.base import Struct, replace

# shoald takes a table whose name begins like its own for another daemon's, and wouldn't open it for containers
OWN_FIREWALL = "nftables inet fleet input"
PORT_FILTER = f"nftables {FILTER_TABLE} input"
OWN_POLICIES = {OWN_FIREWALL: "drop", PORT_FILTER: "accept"}
WEB_PORTS = ("80/tcp", "443/tcp")
_CHAIN, _IPTABLES_CHAIN = "shoal_fleet", "SHOAL-FLEET"
_UFW_COPY = "/run/shoal-ufw"
_DHCP_PORTS = ("68/udp", "546/udp")
_BASICS = (
    "ct state established,related accept",
    "meta l4proto { icmp, ipv6-icmp } accept",
    "udp sport 67 udp dport 68 accept",
    "ip6 saddr fe80::/10 udp dport 546 accept",
)


class Rules(Struct):
    """What `shoal fleet` has put into a host's firewalls. The host stores it.

    `login_ports`: those that SSH needs. `logins`: how each node was last reached, by its host name.
    `api_port`: that for tokens, on a manager; otherwise 0.
    """

    firewalls: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    ports: Ports = Ports()
    login_ports: tuple[str, ...] = ()
    logins: dict[str, str] = {}
    api_port: int = 0

    @property
    def public_ports(self) -> tuple[str, ...]:
        """Those that everybody may reach."""
        return (*WEB_PORTS, f"{self.api_port}/tcp") if self.api_port else WEB_PORTS


def stored_rules(host: Host) -> Rules:
    return msgspec.json.decode(host.firewall_rules or "{}", type=Rules)


def _admitting(host: Host) -> tuple[str, ...]:
    """Return the firewalls that must admit the nodes. One that is off may be on again in a minute."""
    before = [each for each in stored_rules(host).firewalls if each != PORT_FILTER]
    if not before:
        return host.firewalls or (OWN_FIREWALL,)
    # nothing tells whether a chain of nftables will return, unless another firewall has taken its place
    paused = (
        each
        for each in before
        if each in host.installed_firewalls or (each.startswith("nftables ") and not host.firewalls)
    )
    return tuple(dict.fromkeys((*host.firewalls, *paused)))


def rules_for(host: Host, addresses: Iterable[str], ports: Ports, logins: dict[str, str], api_port: int = 0) -> Rules:
    return Rules(
        firewalls=tuple(dict.fromkeys((*_admitting(host), PORT_FILTER))),
        addresses=tuple(sorted(set(addresses))),
        ports=ports,
        login_ports=tuple(each for each in host.login_ports if each not in ports.guarded),
        logins=logins,
        api_port=api_port,
    )


def firewall_obstacles(host: Host) -> Iterator[str]:
    """Yield why rules that work now might not after a reboot."""
    if "iptables" in host.firewalls:
        yield "has rules of iptables, but no file that keeps them: install iptables-persistent, or omit --firewall"


def is_left_outdated(before: Rules, after: Rules) -> bool:
    """Whether a firewalld that is stopped, and so can't be changed, would cut new nodes off once it runs again."""
    had_firewalld, has_firewalld = (
        any(name.startswith("firewalld") for name in each.firewalls) for each in (before, after)
    )
    return had_firewalld and not has_firewalld and not set(after.addresses) <= set(before.addresses)


def firewall_note(host: Host, ports: Ports) -> str:
    if host.firewalls:
        kinds = " and ".join(dict.fromkeys(each.split()[0] for each in host.firewalls))
        return f"{host.name} gets rules for the nodes, and for ports 80 and 443, in {kinds}"
    if OWN_FIREWALL not in _admitting(host):
        advice = "if it is firewalld, repeat this command once it runs again"
        return f"{host.name} has turned its firewall off, so only the swarm's ports are closed; {advice}"
    accounted_for = (*host.login_ports, *WEB_PORTS, *_DHCP_PORTS, *ports.named)
    closed = [each for each in host.public_ports if each not in accounted_for]
    loss = f"; that closes {', '.join(closed)}, where programs listen" if closed else ""
    return f"{host.name} gets a firewall that admits only the nodes, SSH, and ports 80 and 443{loss}"


def opening_advice(host: Host, port: str, sources: Iterable[str], *, is_kept: bool) -> str:
    """Return how to open a port that the other nodes don't reach. `is_kept`: the host's firewall has its rules."""
    at_provider = "open it in the provider's firewall, for the nodes only"
    filters = [each for each in stored_rules(host).firewalls if each == PORT_FILTER]
    commands = [_opening(firewall, source, port) for source in sources for firewall in (*host.firewalls, *filters)]
    if is_kept or not commands:
        return f"{at_provider}; if it is open there, look on this host for a rule against that port or those nodes"
    if any(each.startswith("iptables") for each in host.firewalls):
        commands.append("netfilter-persistent save")
    limit = " until its next reload or boot, before which --firewall must follow" if filters else ""
    return f"add --firewall, or open it on this host{limit} ({'; '.join(commands)}); also {at_provider}"


def _opening(firewall: str, source: str, port: str) -> str:
    (kind, _, place), (number, protocol) = firewall.partition(" "), port.split("/")
    if kind == "ufw":
        # ufw obeys the first rule that matches, which may be a refusal
        return f"ufw prepend {_ufw_rule(source, number, protocol)}"
    if kind == "firewalld":
        return f"firewall-cmd --permanent --zone={place} --add-{_rich_rule(source, port)} && firewall-cmd --reload"
    if kind == "iptables":
        return f"iptables -I INPUT -s {source} -p {protocol} --dport {number} -j ACCEPT"
    command = f"nft insert rule {place} ip saddr {source} {protocol} dport {number} accept"
    return command if firewall in OWN_POLICIES else f"{command}, also in nftables.conf"


def change_script(before: Rules, after: Rules) -> str:
    """Return what changes the running firewalls. It also mends missing rules."""
    changes = {"ufw": _ufw, "firewalld": _firewalld, "iptables": _iptables, "nftables": _nftables}
    lines: list[str] = []
    for firewall in dict.fromkeys((*after.firewalls, *before.firewalls)):
        kind, _, place = firewall.partition(" ")
        lines += changes[kind](place, *(each if firewall in each.firewalls else Rules() for each in (before, after)))
    return "\n".join(lines)


def undoing_script(before: Rules, after: Rules) -> str:
    """ufw merges our rules with equal ones of the administrator, so it gets its files back instead."""
    others = (
        replace(each, firewalls=tuple(name for name in each.firewalls if name != "ufw")) for each in (after, before)
    )
    of_ufw = [f"mv {_UFW_COPY}/* /etc/ufw && ufw reload"] if "ufw" in after.firewalls else []
    return "\n".join([*of_ufw, change_script(*others)])


def keeping_script(rules: Rules) -> str:
    """Return what makes the rules last through reloads and reboots. ufw and firewalld keep theirs at once."""
    lines, own_tables, admissions = [], [], {}
    loading: list[str] = []
    for firewall in rules.firewalls:
        kind, _, place = firewall.partition(" ")
        if kind == "nftables":
            loading += _nftables(place, rules, rules)
        if firewall in OWN_POLICIES:
            # at the end: the file may be loaded again after the administrator has put rules before the first jump
            own_tables += [*_nftables_rules(place, rules), f"add rule {place} jump {_CHAIN}"]
        elif kind == "nftables":
            admissions[place] = [*_nftables_rules(place, rules), f"insert rule {place} jump {_CHAIN}"]
        elif kind == "ufw":
            lines.append(f"rm -rf {_UFW_COPY}")
        elif kind == "iptables":
            own = printed([*_iptables_rules(rules), f"-I INPUT -j {_IPTABLES_CHAIN}"])
            edit = f"sed -e /{_IPTABLES_CHAIN}/d -e '/^[*]filter/r /dev/stdin' {place}"
            lines.append(replacing(place, f"{own} | {edit}"))
    # other hosts don't load nftables.conf, so that file stays as it is
    is_included = bool(admissions) or OWN_FIREWALL in rules.firewalls
    return "\n".join([*lines, boot_script(loading, own_tables, admissions, is_included=is_included)])


def _ufw(_place: str, before: Rules, after: Rules) -> Iterator[str]:
    def admissions(rules: Rules) -> list[str]:
        ports = ((str(rules.ports.node), "tcp"), (f"{rules.ports.data},{rules.ports.wireguard}", "udp"))
        return [_ufw_rule(address, *port) for address in rules.addresses for port in ports]

    def others(rules: Rules) -> list[str]:
        refusals = (f"deny {each}" for each in rules.ports.guarded)
        for_tokens = [f"allow {rules.api_port}/tcp"] if rules.api_port else []
        return [*refusals, "allow 80,443/tcp", *for_tokens] if rules.firewalls else []

    if after.firewalls:
        yield f"mkdir -p {_UFW_COPY}; cp -p /etc/ufw/user*.rules {_UFW_COPY}"
    yield from (f"ufw prepend {each} comment shoal" for each in admissions(after))
    yield from (f"ufw {each} comment shoal" for each in others(after))
    wanted = [*others(after), *admissions(after)]
    yield from (f"ufw delete {each} || true" for each in (*others(before), *admissions(before)) if each not in wanted)


def _ufw_rule(source: str, numbers: str, protocol: str) -> str:
    return f"allow from {shlex.quote(source)} to any port {numbers} proto {protocol}"


def _firewalld(zone: str, before: Rules, after: Rules) -> Iterator[str]:
    def entries(rules: Rules) -> list[str]:
        admissions = [_rich_rule(address, port) for address in rules.addresses for port in rules.ports.named]
        refusals = [_rich_rule("", port, "drop") for port in rules.ports.guarded]
        return (
            [*admissions, *refusals, *(_rich_rule("", port) for port in rules.public_ports)] if rules.firewalls else []
        )

    added = " ".join(f"--add-{each}" for each in entries(after))
    removed = " ".join(f"--remove-{each}" for each in entries(before) if each not in entries(after))
    # a reload would drop what others have added to the running firewall
    for command in (f"firewall-cmd --zone={shlex.quote(zone)}{flag}" for flag in ("", " --permanent")):
        if added:
            yield f"{command} {added}"
        if removed:
            yield f"{command} {removed} || true"


def _rich_rule(source: str, port: str, verdict: str = "accept") -> str:
    number, protocol = port.split("/")
    origin = f"-2 family=ipv{6 if ':' in source else 4} source address={source}" if source else "-1"
    return "rich-rule=" + shlex.quote(f"rule priority={origin} port port={number} protocol={protocol} {verdict}")


def _iptables(_file: str, _before: Rules, after: Rules) -> Iterator[str]:
    jump = f"INPUT -j {_IPTABLES_CHAIN}"
    if after.firewalls:
        yield f"{printed(['*filter', *_iptables_rules(after), 'COMMIT'])} | iptables-restore --wait --noflush"
        yield f"iptables -w -C {jump} 2>/dev/null || iptables -w -I {jump}"
    else:
        yield from (
            f"iptables -w {each} || true" for each in (f"-D {jump}", f"-F {_IPTABLES_CHAIN}", f"-X {_IPTABLES_CHAIN}")
        )


def _iptables_rules(rules: Rules) -> Iterator[str]:
    def rule(port: str, rest: str) -> str:
        number, protocol = port.split("/")
        return f"-A {_IPTABLES_CHAIN} -p {protocol} --dport {number} {rest}"

    yield f":{_IPTABLES_CHAIN} - [0:0]"
    for address in (each for each in rules.addresses if ":" not in each):
        yield from (rule(port, f"-s {address} -j ACCEPT") for port in rules.ports.named)
    yield from (rule(port, "! -i lo -j DROP") for port in rules.ports.guarded)
    yield from (rule(port, "-j ACCEPT") for port in rules.public_ports)


def _nftables(place: str, _before: Rules, after: Rules) -> Iterator[str]:
    table = place.rpartition(" ")[0]
    if after.firewalls:
        jump = f"nft list chain {place} 2>/dev/null | grep -q {_CHAIN} || echo insert rule {place} jump {_CHAIN}"
        loading = f"{{ {printed(_nftables_rules(place, after))}; {jump}; }} | nft -f -"
        # a chain that Shoal had made in the place of the administrator's would keep theirs from loading
        is_own = f"nftables {place}" in OWN_POLICIES
        yield loading if is_own else f"if nft list chain {place} >/dev/null 2>&1; then {loading}; fi"
    elif f"nftables {place}" in OWN_POLICIES:
        yield f"nft delete table {table} || true"
    else:
        yield f"nft flush chain {table} {_CHAIN} || true"


def _nftables_rules(place: str, rules: Rules) -> Iterator[str]:
    def match(port: str) -> str:
        return "{1} dport {0}".format(*port.split("/"))

    table, is_own = place.rpartition(" ")[0], f"nftables {place}" == OWN_FIREWALL
    lines = ['iifname "lo" accept', *_BASICS] if is_own else ['iifname "lo" return']
    for address in rules.addresses:
        family = "ip6" if ":" in address else "ip"
        if table.split()[0] in (family, "inet"):
            lines += [f"{family} saddr {address} {match(port)} accept" for port in rules.ports.named]
    lines += [f"{match(port)} drop" for port in rules.ports.guarded]
    lines += [f"{match(port)} accept" for port in (*rules.public_ports, *(rules.login_ports if is_own else ()))]
    # if the administrator has renamed their table, adding it keeps their whole file from failing
    yield f"add table {table}"
    policy = OWN_POLICIES.get(f"nftables {place}")
    hook = f" {{ type filter hook input priority filter; policy {policy}; }}" if policy else ""
    yield f"add chain {place}{hook}"
    yield from (f"{verb} chain {table} {_CHAIN}" for verb in ("add", "flush"))
    yield from (f"add rule {table} {_CHAIN} {line}" for line in lines)
