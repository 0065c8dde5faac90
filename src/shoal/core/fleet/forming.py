"""Plans how hosts become one swarm: what is installed, who joins at which address, and what is encrypted."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from shoal.core.fleet.firewall import firewall_note, firewall_obstacles, opening_advice
from shoal.core.fleet.hosts import ARCHITECTURES, Host, Package, Ports, is_private
from shoal.model.base import Struct

OLDEST_PYTHON, NEWEST_PYTHON = (3, 11), (3, 14)
# an answer that a host got: its name, the name of the host that it asked, that one's address, and the port
Reach = tuple[str, str, str, str]


class ExistingSwarm(Struct):
    """The swarm that one of the managers is in already."""

    node_ids: tuple[str, ...]
    is_encrypted: bool
    manager_ids: tuple[str, ...] = ()
    # some of the managers aren't at the addresses that the swarm has stored; all of those were private
    has_moved: bool = False
    was_private: bool = False


class Wish(Struct):
    """What the user asks for. `managers`: names of hosts. `encrypts`: None leaves it to the addresses.

    `keeps_firewalls`: None does so if an earlier run has.
    """

    managers: tuple[str, ...]
    packages: tuple[Package, ...] = ()
    ports: Ports = Ports()
    encrypts: bool | None = None
    keeps_firewalls: bool | None = None


class HostPlan(Struct):
    """What happens on a host. `step`: init, join, promote, move or stay. Without an `address`, it is behind NAT."""

    name: str
    role: str
    step: str
    address: str = ""
    package: Package | None = None


class FleetPlan(Struct):
    """The hosts in the order of their steps. Nothing may be changed while there are `obstacles`."""

    hosts: tuple[HostPlan, ...]
    encrypts: bool
    reason: str
    obstacles: tuple[str, ...]
    notes: tuple[str, ...]


def package_for(host: Host, packages: Sequence[Package]) -> Package | None:
    """Return the first package that a host can install."""
    fitting = (package for package in packages if package.architecture == host.architecture)
    return next((package for package in fitting if package.is_bundle or not _why_no_debian_package(host)), None)


def _why_no_debian_package(host: Host) -> str:
    if host.installer != "apt-get":
        return "isn't Debian or Ubuntu"
    if host.has_bundle:
        return "was installed from a bundle"
    if host.python and not OLDEST_PYTHON <= host.python <= NEWEST_PYTHON:
        return f"has Python {'.'.join(map(str, host.python))}"
    return ""


def plan_fleet(
    hosts: Sequence[Host], wish: Wish, swarm: ExistingSwarm | None, reached: Collection[Reach] | None
) -> FleetPlan:
    """Plan the swarm. `reached`: None if the ports can't be probed yet; the addresses are then a guess."""
    ordered = sorted(hosts, key=lambda host: (not host.membership.is_manager, host.name not in wish.managers))
    addresses = {host.name: _address(host, hosts, reached) for host in hosts}
    is_public = any(address and not is_private(address) for address in addresses.values())
    if is_public and reached is not None:
        # a worker that only its neighbours reach is behind NAT to the others
        addresses |= {host.name: "" for host in hosts if _is_behind_nat(host, hosts, wish, addresses, reached)}
    encrypts, reason = _encryption(wish, swarm, is_public)
    plans = tuple(
        HostPlan(
            name=host.name,
            role="manager" if host.name in wish.managers or host.membership.is_manager else "worker",
            step=_step(host, wish, swarm, is_first=host is ordered[0]),
            address=addresses[host.name],
            package=None if host.has_shoal else package_for(host, wish.packages),
        )
        for host in ordered
    )
    obstacles = [f"{host.name}: {text}" for host in ordered for text in _host_obstacles(host, hosts, wish, swarm)]
    if reached is not None and not obstacles:
        obstacles += _path_obstacles(plans, {host.name: host for host in hosts}, wish, encrypts, reached)
    if swarm is not None and not swarm.is_encrypted and _wants_encryption(plans, wish, swarm, is_public):
        obstacles.append(
            "this swarm doesn't encrypt its networks: run shoal swarm update --encrypt-networks on it, "
            "or accept traffic in the clear with --encrypt-networks=false"
        )
    unnamed = set(swarm.manager_ids if swarm else ()) - {host.membership.node_id for host in hosts}
    manager_count = len(unnamed) + sum(plan.role == "manager" for plan in plans)
    notes = tuple(_notes(ordered, manager_count, wish, reached is not None))
    return FleetPlan(hosts=plans, encrypts=encrypts, reason=reason, obstacles=tuple(obstacles), notes=notes)


def _wants_encryption(plans: Sequence[HostPlan], wish: Wish, swarm: ExistingSwarm, is_public: bool) -> bool:
    if wish.encrypts is not None:
        return wish.encrypts
    leaves_private_network = swarm.has_moved and swarm.was_private
    return is_public and (leaves_private_network or any(plan.step == "join" for plan in plans))


def _step(host: Host, wish: Wish, swarm: ExistingSwarm | None, is_first: bool) -> str:
    if not host.is_member:
        return "init" if swarm is None and is_first else "join"
    if host.name in wish.managers and not host.membership.is_manager:
        return "promote"
    return "move" if swarm is not None and swarm.has_moved else "stay"


def _address(host: Host, hosts: Sequence[Host], reached: Collection[Reach] | None) -> str:
    """Return the address that most other hosts reach; among equals one that no other host has, then a private one."""
    if host.is_member:
        return host.membership.address
    candidates = host.addresses
    if len(hosts) == 1:
        return next(iter(candidates), "")

    def merit(address: str) -> tuple[int, bool, bool]:
        is_unique = all(address not in other.addresses for other in hosts if other is not host)
        return len(_askers(host.name, address, reached or ())), is_unique, is_private(address)

    return max(candidates, key=merit, default="")


def _askers(name: str, address: str, reached: Collection[Reach]) -> set[str]:
    return {asker for asker, requested, at, _ in reached if (requested, at) == (name, address)}


def _is_behind_nat(
    host: Host, hosts: Sequence[Host], wish: Wish, addresses: Mapping[str, str], reached: Collection[Reach]
) -> bool:
    if host.is_member or host.name in wish.managers or not any(map(is_private, host.addresses)):
        return False
    return len(_askers(host.name, addresses[host.name], reached)) < len(hosts) - 1


def _encryption(wish: Wish, swarm: ExistingSwarm | None, is_public: bool) -> tuple[bool, str]:
    if swarm is not None:
        return swarm.is_encrypted, "the swarm was created that way"
    if wish.encrypts is not None:
        return wish.encrypts, "--encrypt-networks says so"
    return is_public, f"the nodes talk over {'public' if is_public else 'private'} addresses"


def _host_obstacles(host: Host, hosts: Sequence[Host], wish: Wish, swarm: ExistingSwarm | None) -> Iterator[str]:
    first = next(other for other in hosts if other.hostname == host.hostname)
    if first is not host:
        yield f'has the host name "{host.hostname}", like {first.name}: name each host once, and give each its own name'
    if not host.has_shoal:
        yield from installation_obstacles(host, wish.packages)
    if wish.keeps_firewalls:
        yield from firewall_obstacles(host)
    if host.membership.state == "locked":
        yield "is locked: run shoal swarm unlock there"
    elif host.is_member and (swarm is None or host.membership.node_id not in swarm.node_ids):
        yield "is in another swarm, or still joining one: name a manager of that swarm, or run shoal swarm leave there"
    elif not host.is_member:
        if not host.addresses:
            yield "has no IPv4 address: give it one, or use shoal swarm join there"
        for port in wish.ports.named[host.name not in wish.managers : 2]:
            if port in host.busy_ports:
                remedy = "for a Docker Swarm, use shoal migrate" if host.has_docker else "stop the program that has it"
                yield f"port {port} is in use: {remedy}"


def installation_obstacles(host: Host, packages: Sequence[Package]) -> Iterator[str]:
    """Yield what keeps the package from being installed on a host."""
    if not host.installer:
        yield "has neither apt nor dnf: install Shoal there with pipx first"
    elif host.architecture not in ARCHITECTURES.values():
        yield f"is {host.architecture}, not amd64 or arm64: install Shoal there with pipx first"
    elif package_for(host, packages) is None:
        reason = _why_no_debian_package(host)
        needed = f"{reason}, so it needs a bundle" if reason else "needs a package"
        options = f"{'--bundle ' if reason else ''}--architecture {host.architecture}"
        yield f"{needed}: omit --package, or add what scripts/package {options} builds"
    if not host.has_systemd:
        yield "doesn't run systemd: install Shoal there and start shoald first"


def _path_obstacles(
    plans: Sequence[HostPlan], hosts: Mapping[str, Host], wish: Wish, encrypts: bool, reached: Collection[Reach]
) -> Iterator[str]:
    ports = wish.ports
    hidden = [plan.name for plan in plans if not plan.address]
    if len(hidden) > 1:
        yield (
            f"nothing reaches {' and '.join(hidden)}, so they can't reach each other: "
            f"open UDP {ports.wireguard} for the other nodes' addresses"
        )
    if hidden and not encrypts:
        yield f"{hidden[0]} is behind NAT, which only encrypted networks get through: use --encrypt-networks"
    node_port, data_port, wireguard_port = ports.named
    for plan in (each for each in plans if each.address):
        is_new = plan.step in ("init", "join")
        # a member's UDP ports belong to its kernel, which answers no probe; its node port is open once it manages
        needed = [node_port] if plan.role == "manager" and plan.step != "promote" else []
        needed += [wireguard_port if encrypts else data_port] if is_new else []
        for port in needed:
            others = (other.name for other in plans if other is not plan)
            if cut := [name for name in others if (name, plan.name, plan.address, port) not in reached]:
                # the address from which a host behind NAT arrives isn't known
                sources = dict.fromkeys(other.address or "ADDRESS" for other in plans if other.name in cut)
                advice = opening_advice(hosts[plan.name], port, sources, is_kept=bool(wish.keeps_firewalls))
                yield f"{plan.name}: port {port} at {plan.address} isn't reached from {', '.join(cut)}: {advice}"


def _notes(hosts: Sequence[Host], manager_count: int, wish: Wish, is_probed: bool) -> Iterator[str]:
    if not is_probed and wish.keeps_firewalls:
        yield from (firewall_note(host, wish.ports) for host in hosts)
        yield "ports are probed and addresses chosen once the firewalls are set"
    elif not is_probed:
        yield "a host has no Python yet, so ports are probed and addresses chosen after the installation"
    if manager_count == 2:
        yield "with two managers, the swarm can't be changed while either is down: use one or three"
    for host in hosts:
        package = package_for(host, wish.packages)
        if package is not None and host.package_version not in ("", package.version):
            yield f"{host.name} keeps Shoal {host.package_version}: shoal fleet upgrade replaces it"
        if host.has_docker and not host.has_shoal:
            yield f"{host.name} has a Docker Engine, which stays; both share the host's ports"
