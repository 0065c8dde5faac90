"""Makes one swarm of hosts. The swarm is the only state, so whatever was interrupted is completed by the next run."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path

import click

from shoal.cli.docker_contexts import make_metadata, metadata_name
from shoal.cli.fleet.firewall import ApiAccess, keep_firewalls
from shoal.cli.fleet.packages import install
from shoal.cli.fleet.remote import Remote, on_each, refuse
from shoal.cli.fleet.survey import closed_web_ports, is_connected, membership_of, probe, survey
from shoal.client.connection import RemoteError
from shoal.client.waiting import wait_for
from shoal.core.fleet.forming import ExistingSwarm, FleetPlan, HostPlan, Wish, plan_fleet
from shoal.core.fleet.hosts import Host, Ports, is_private
from shoal.core.fleet.moving import are_present, at_present_address
from shoal.core.fleet.upgrading import node_trouble
from shoal.core.settings.swarm import API_PORT, ENCRYPT_NETWORKS
from shoal.errors import ShoalError
from shoal.lib.addresses import host_of, join_address
from shoal.lib.json_types import Json
from shoal.model.base import replace
from shoal.model.status.checks import BETWEEN_NODES, check_of
from shoal.model.status.diagnosis import PROBLEM

JOIN_SECONDS = 300.0
PATH_SECONDS = 60.0
# Somebody who has sudo without a password gains nothing by the group.
ADMIT_USER = """group=$(stat -c %G /run/shoal/shoal.sock)
if [ "$group" = root ]; then echo no-group
elif ! id -nG "$SUDO_USER" | tr ' ' '\\n' | grep -qxF "$group"; then gpasswd -a "$SUDO_USER" "$group"; echo added
fi"""
STEPS = {
    "init": "create the swarm",
    "join": "join",
    "promote": "become a manager",
    "move": "learn the new addresses",
    "stay": "nothing to do",
}


class Forming:
    """One run. `addresses`: by host name, the only address to consider for it."""

    def __init__(self, remotes: Sequence[Remote], wish: Wish, addresses: Mapping[str, str] | None = None) -> None:
        self._remotes = {remote.name: remote for remote in remotes}
        self._wish = wish
        self._addresses = addresses or {}
        self._is_probed = self._has_set_firewalls = False
        self._firewall_problems = self._api_port = 0
        self._hosts: list[Host] = []
        self._nodes: list[Json] = []
        # all nodes, if they have to be told each other's addresses
        self._moved: list[Host] = []

    def plan(self) -> FleetPlan:
        """Check the hosts and the ports between them, changing nothing."""
        remotes = list(self._remotes.values())
        hosts = [
            replace(host, addresses=(self._addresses[host.name],)) if host.name in self._addresses else host
            for host in on_each(survey, remotes)
        ]
        self._hosts, swarm = hosts, None
        if self._wish.keeps_firewalls is None:
            self._wish = replace(self._wish, keeps_firewalls=any(host.firewall_rules for host in hosts))
        if manager := next((self._remotes[host.name] for host in hosts if host.membership.is_manager), None):
            found, nodes = manager.shoal.get("/swarm"), manager.shoal.get("/nodes")
            self._nodes, stored = nodes, _addresses_of_managers(nodes)
            hosts = self._find_moved(hosts, stored)
            is_encrypted = ENCRYPT_NETWORKS.of(found["Spec"].get("Labels") or {})
            self._api_port = API_PORT.of(found["Spec"].get("Labels") or {})
            swarm = ExistingSwarm(
                node_ids=tuple(node["ID"] for node in nodes),
                is_encrypted=is_encrypted,
                manager_ids=tuple(node["ID"] for node in nodes if node["Spec"]["Role"] == "manager"),
                has_moved=bool(self._moved),
                was_private=all(map(is_private, stored.values())),
            )
            address = next(node["ManagerStatus"]["Addr"] for node in nodes if node.get("ManagerStatus"))
            ports = Ports(node=int(address.rpartition(":")[2]), data=found["DataPathPort"])
            self._wish = replace(self._wish, ports=ports)
        awaits_firewalls = self._wish.keeps_firewalls and not self._has_set_firewalls
        reached = None if awaits_firewalls else probe(remotes, hosts, self._wish.ports)
        self._is_probed = reached is not None
        return plan_fleet(hosts, self._wish, swarm, reached)

    def _find_moved(self, hosts: list[Host], stored: Mapping[str, str]) -> list[Host]:
        """Return the hosts with their present addresses. `stored`: those that the swarm has for its managers."""
        active = [self._remotes[host.name] for host in hosts if host.membership.state == "active"]
        lost = [remote for remote, is_in in zip(active, on_each(is_connected, active), strict=True) if not is_in]
        if not lost:
            return hosts
        present = [at_present_address(host, hosts) for host in hosts]
        # an only manager stores its new address by itself, and its workers never hear of it
        remembered = (each for remote in lost for each in remote.shoal.get("/info")["Swarm"]["RemoteManagers"] or ())
        believed = [*stored.items(), *((each["NodeID"], host_of(each["Addr"])) for each in remembered)]
        if are_present(believed, present):
            return hosts
        self._moved = [host for host in present if host.is_member]
        return present

    def _tell_addresses(self, first: Remote) -> None:
        addresses = {host.membership.node_id: host.membership.address for host in self._moved}

        def tell(host: Host) -> None:
            remote = self._remotes[host.name]
            remote.shoal.post("/shoal/swarm/addresses", {"Addresses": addresses})
            wait_for(lambda: is_connected(remote), f"{host.name} to find the managers", JOIN_SECONDS)

        def are_stored() -> bool:
            return are_present(_addresses_of_managers(first.shoal.get("/nodes")).items(), self._moved)

        on_each(tell, self._moved)
        wait_for(are_stored, "the swarm to store its managers' addresses", JOIN_SECONDS)

    def install(self, plan: FleetPlan) -> FleetPlan:
        """Like `prepare`, but raises ShoalError if the final plan has obstacles."""
        plan = self.prepare(plan)
        refuse(plan.obstacles)
        return plan

    def prepare(self, plan: FleetPlan) -> FleetPlan:
        """Install Shoal and set the firewalls as a plan without obstacles says, and return the final plan."""
        due = [(self._remotes[host.name], host.package) for host in plan.hosts if host.package is not None]
        on_each(lambda pair: install(*pair), due)
        on_each(_admit_user, [remote for remote in self._remotes.values() if remote.needs_sudo])
        if self._wish.keeps_firewalls:
            self._keep_firewalls(self._nodes, mends=True)
            self._has_set_firewalls = True
        if not self._is_probed:
            plan = self.plan()
            show_plan(plan)
        return plan

    def settle_firewalls(self, manager: Remote) -> None:
        """Close the ports to the addresses that the swarm no longer has."""
        nodes = manager.shoal.get("/nodes") if self._wish.keeps_firewalls else self._nodes
        if {each["Status"].get("Addr") for each in self._nodes} - {each["Status"].get("Addr") for each in nodes}:
            self._keep_firewalls(nodes, mends=False)

    def _keep_firewalls(self, nodes: Sequence[Json], *, mends: bool) -> None:
        remotes, api = list(self._remotes.values()), ApiAccess(self._api_port, self._wish.managers)
        self._firewall_problems += keep_firewalls(remotes, nodes, self._wish.ports, api, mends=mends)

    def fail_for_firewalls(self) -> None:
        """Raise a ShoalError if trials have shown problems. This comes last: a swarm may need its new host at once."""
        if self._firewall_problems:
            raise ShoalError("All nodes have joined, but their firewalls have the problems above.")

    def warn_of_web_ports(self) -> None:
        """It is no failure, since a swarm may have no routes, or a load balancer in front."""

        def warn(host: Host) -> None:
            remote = self._remotes[host.name]
            if closed := " and ".join(closed_web_ports(remote, host)):
                is_sure = self._has_set_firewalls or not host.firewalls
                doubt = "" if is_sure else ". If only this host's own firewall is in the way, Shoal opens that itself"
                remote.say(
                    f"warning: this machine doesn't reach {closed} there. For sites and their certificates, "
                    f"open {closed} to everybody in the provider's firewall{doubt}"
                )

        on_each(warn, self._hosts)

    def form(self, plan: FleetPlan, founding: Json | None = None, node_ids: Mapping[str, str] | None = None) -> Remote:
        """Form the swarm, and return a manager.

        Args:
            plan: as `install` returns it.
            founding: more fields of the request that creates the swarm.
            node_ids: by host name, the ids that nodes are to have.
        """
        first = self._remotes[plan.hosts[0].name]
        if self._moved:
            self._tell_addresses(first)

        def request_of(host: HostPlan) -> Json:
            port = self._wish.ports.node
            given = {"NodeID": node_ids[host.name]} if node_ids else {}
            advertised = join_address(host.address, port) if host.address else ""
            return {"ListenAddr": f"0.0.0.0:{port}", "AdvertiseAddr": advertised, **given}

        if plan.hosts[0].step == "init":
            first.say("creating the swarm")
            request = {**(founding or {}), **request_of(plan.hosts[0]), "DataPathPort": self._wish.ports.data}
            # a refusal too, or the daemon would decide by its address
            if plan.encrypts or self._wish.encrypts is not None:
                spec, encrypts = request.get("Spec", {}), str(plan.encrypts).lower()
                request["Spec"] = {**spec, "Labels": {**spec.get("Labels", {}), ENCRYPT_NETWORKS.label: encrypts}}
            first.shoal.post("/swarm/init", request)
        # managers one by one, as each changes the majority
        for host in (each for each in plan.hosts if each.role == "manager"):
            self._enter(first, host, request_of(host))
        workers = [host for host in plan.hosts if host.role == "worker"]
        on_each(lambda host: self._enter(first, host, request_of(host)), workers)
        return first

    def _enter(self, first: Remote, host: HostPlan, request: Json) -> None:
        remote = self._remotes[host.name]
        if host.step == "join":
            remote.say(f"joining as a {host.role}")
            # through the API: others could read a token on a command line
            token = first.shoal.get("/swarm")["JoinTokens"][host.role.title()]
            managers = [each["Addr"] for each in first.shoal.get("/info")["Swarm"]["RemoteManagers"]]
            try:
                remote.shoal.post("/swarm/join", {**request, "JoinToken": token, "RemoteAddrs": managers})
            except RemoteError as error:
                if "continue in the background" not in error.message:
                    raise
        path = "/nodes/" + wait_for(lambda: membership_of(remote).node_id, f"{host.name} to join", JOIN_SECONDS)
        if host.step == "promote":
            remote.say("becoming a manager")
            first.shoal.change(path, lambda spec: {**spec, "Role": "manager"})

        def is_ready() -> bool:
            node = first.shoal.get(path)
            return not node_trouble(node) and (host.role == "worker" or bool(node.get("ManagerStatus")))

        wait_for(is_ready, f"{host.name} to be ready", JOIN_SECONDS)
        remote.say(f"ready as a {host.role}")


def _admit_user(remote: Remote) -> None:
    """Let the user who has logged in reach shoald without sudo, as `SHOAL_HOST=ssh://…` does."""
    said = remote.script(ADMIT_USER).split()[-1:]
    if said == ["added"]:
        remote.say("your user may now use shoald")
        remote.retire_users_connection()
    elif said == ["no-group"]:
        remote.say(
            'warning: only root may use shoald: set "group" in /etc/shoal/daemon.json, restart it, and repeat this'
        )


def _addresses_of_managers(nodes: Sequence[Json]) -> dict[str, str]:
    return {node["ID"]: host_of(node["ManagerStatus"]["Addr"]) for node in nodes if node.get("ManagerStatus")}


def show_plan(plan: FleetPlan) -> None:
    """Print what happens on each host."""
    rows = [("HOST", "ROLE", "ADDRESS", "PLAN")]
    for host in plan.hosts:
        first = f"install {host.package.version}, " if host.package is not None else ""
        rows.append((host.name, host.role, host.address or "behind NAT", first + STEPS[host.step]))
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        click.echo("   ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip())
    click.echo(f"Networks are {'encrypted' if plan.encrypts else 'not encrypted'}: {plan.reason}.")
    for note in plan.notes:
        click.echo(f"Note: {note}")


def examine(remote: Remote) -> int:
    """Run `doctor` on a host, show its problems, and return their number."""
    problems: list[Json] = []

    def has_paths() -> bool:
        found = remote.shoal.get("/shoal/doctor")["Findings"]
        # a service that fails or is starting is no fault of this host
        problems[:] = (each for each in found if each["Level"] == PROBLEM and each.get("Kind") in (None, "subnet"))
        return not any(check_of(each["Check"]) in BETWEEN_NODES for each in problems)

    try:
        # a new node is ready before its network is, and a moved one before it knows all managers
        wait_for(has_paths, f"the paths from {remote.name} to other nodes", PATH_SECONDS)
    except ShoalError:
        if not problems:
            raise
    for each in problems:
        remote.say(f"problem: {each['Check']}: {each['Text']} -> {each['Remedy']}")
    if not problems:
        remote.say("doctor finds no problem")
    return len(problems)


def write_context(name: str, manager: Remote, others: Sequence[str] = ()) -> None:
    """Create a context for the docker command that leads to a manager. `others`: the names of further managers."""
    host = f"ssh://{manager.name}"
    path = Path(os.environ.get("DOCKER_CONFIG") or "~/.docker").expanduser() / metadata_name(name)
    # docker runs its own command on the host, which would reach a Docker Engine there
    metadata = make_metadata(name, f"{host}/run/shoal/shoal.sock")
    try:
        if path.exists() and path.read_text() != metadata:
            click.echo(f"The docker context {name} leads elsewhere and stays: choose another name with --context.")
        else:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(metadata)
            click.echo(f"For docker: docker context use {name}")
    except OSError as error:
        raise ShoalError(f"{path}: {error.strerror}") from error
    hosts = dict.fromkeys([host, *(f"ssh://{other}" for other in others)])
    click.echo(f"For shoal:  export SHOAL_HOST={','.join(hosts)}")
    if not manager.script("command -v docker || true").strip():
        click.echo(f"docker also needs its own command on {manager.name}; shoal does not.")
