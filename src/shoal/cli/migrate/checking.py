"""Puts Docker's services through Shoal's own checks, without a swarm of Shoal and again with it."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence

import click

from shoal.cli.migrate.sides import payload_ids
from shoal.cli.migrate.swarms import Swarms
from shoal.core.migrate.inventory import Group, Member, reason_to_stop_first
from shoal.core.migrate.obstacles import DockerHost, find_notes, find_obstacles, moving_volumes
from shoal.core.migrate.translation import is_readable, network_differences, network_request, translated
from shoal.core.networks.validate import prepare_network
from shoal.core.services.drivers import drivers_of
from shoal.core.tasks.container_config import check_placeholders, trial_config
from shoal.core.tasks.payload_files import Payloads
from shoal.core.validation.service import prepare_service
from shoal.engine.runtime.log_options import DRIVERS
from shoal.errors import ShoalError
from shoal.language.golang_json import decode_body
from shoal.lib.json_types import Json
from shoal.model.base import replace
from shoal.model.objects import Config, Secret
from shoal.model.specs import ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec


class Checker:
    """Judges groups by what both swarms have now."""

    def __init__(self, swarms: Swarms, discards_anonymous: bool) -> None:
        self._swarms = swarms
        self._discards_anonymous = discards_anonymous
        self.hosts: Sequence[DockerHost] = swarms.hosts()
        docker, shoal = swarms.docker, swarms.shoal
        self._networks = {each["Name"]: each for each in docker.get("/networks", {"filters": {"scope": ["swarm"]}})}
        self._secrets = {each["ID"]: each for each in docker.get("/secrets")}
        self._configs = {each["ID"]: each for each in docker.get("/configs")}
        self._ids = payload_ids(shoal) if swarms.is_formed else {}
        self._services = {each["Spec"]["Name"] for each in shoal.get("/services")} if swarms.is_formed else set()
        self._own_networks = {each["Name"]: each for each in shoal.get("/networks")} if swarms.is_formed else {}

    def obstacles(self, group: Group) -> list[str]:
        """Return why a group can't move. One that is on its way isn't held up."""
        if group.name in self._swarms.entries:
            return []
        found = list(find_obstacles(group, self.hosts, self._services, self._discards_anonymous))
        for member in group.members:
            found += (f"{member.name}: {text}" for text in self._of_member(member))
        return list(dict.fromkeys(found))

    def _of_member(self, member: Member) -> Iterator[str]:
        for use in member.container.get("Secrets") or ():
            if not is_readable(self._secrets[use["SecretID"]]) and ("Secret", use["SecretName"]) not in self._ids:
                yield f"the secret {use['SecretName']} can't be read: after prepare, use shoal secret create"
        try:
            for name in sorted(set(member.networks) - {"host", "bridge"}):
                if name in self._own_networks:
                    for setting in network_differences(self._networks[name], self._own_networks[name]):
                        yield f"Shoal's network {name} differs in {setting}: remove it, and it is copied again"
                elif self._networks[name]["Driver"] != "overlay":
                    yield f"the network {name} depends on each host: after prepare, create it with shoal network create"
                else:
                    prepare_network(decode_body(_raw(network_request(self._networks[name])), NetworkSpec))
            spec = prepare_service(decode_body(_raw(translated(member, {})), ServiceSpec))
            check_placeholders(spec)
            trial_config(spec, self._payloads(member))
        except ShoalError as error:
            yield error.message
            return
        for kind, driver in drivers_of(spec):
            # with a swarm, `refusals` asks its nodes
            if not self._swarms.is_formed and not (kind == "Log" and driver in DRIVERS):
                yield f'Shoal has no {kind.lower()} driver "{driver}": use another, or install a plugin after prepare'

    def _payloads(self, member: Member) -> Payloads:
        secrets, configs = {}, {}
        for use in member.container.get("Secrets") or ():
            spec = replace(SecretSpec(name=use["SecretName"]), data=b"not read yet")
            secrets[use["SecretID"]] = Secret(id=use["SecretID"], spec=spec)
        for use in member.container.get("Configs") or ():
            found = self._configs[use["ConfigID"]]
            configs[found["ID"]] = Config(id=found["ID"], spec=decode_body(_raw(found["Spec"]), ConfigSpec))
        return Payloads(secrets=secrets, configs=configs)

    def missing(self, group: Group) -> list[str]:
        """Return what a group uses and Shoal doesn't have, such as `network front`."""
        uses = {
            (kind, use[f"{kind}Name"])
            for each in group.members
            for kind in ("Secret", "Config")
            for use in each.container.get(f"{kind}s") or ()
        }
        networks = {name for member in group.members for name in member.networks} - {"host", "bridge"}
        found = [f"network {name}" for name in networks - self._own_networks.keys()]
        return sorted([*found, *(f"{kind.lower()} {name}" for kind, name in uses - self._ids.keys())])

    def refusals(self, group: Group) -> list[str]:
        """Return what Shoal's leader and nodes would refuse, or have no room for."""
        if group.name in self._swarms.entries or not self._swarms.is_formed:
            return []
        shoal = self._swarms.shoal
        specs = [translated(member, self._ids) for member in group.members]
        remarks = shoal.post("/shoal/stacks/check", {"Services": specs}).get("Obstacles") or []
        # otherwise it would only say that these are missing until the next prepare
        if not self.missing(group):
            remarks += shoal.post("/shoal/stacks/plan", {"Services": specs}).get("Refusals") or []
        found = [f"{remark['Name']}: {remark['Text']}" for remark in remarks]
        running = {member.name: member.place.running_count for member in group.lasting}
        for fit in shoal.post("/shoal/services/fit", {"Services": specs}):
            if fit["Placed"] < min(fit["Wanted"], running.get(fit["Name"], 0)):
                text = f"only {fit['Placed']} of its tasks would run: {fit['Explanation']}"
                found.append(f"{fit['Name']}: {text}")
        return list(dict.fromkeys(found))

    def show(self, group: Group, stops_first: bool = False) -> None:
        """Print how a group would move."""
        if reason := "--stop-first says so" if stops_first else reason_to_stop_first(group):
            how = f"stops in Docker, then starts in Shoal, since {reason}; new connections wait meanwhile"
        else:
            how = "runs in both swarms for a moment, without a pause (--stop-first if it must never run twice)"
        click.echo(f"Group {group.name}: {how}")
        click.echo(f"  services  {', '.join(member.name for member in group.members)}")
        if group.ports:
            click.echo(f"  ports     {', '.join(group.ports)}")
        moving = moving_volumes(group, self.hosts)
        for host in self.hosts:
            for name in moving[host.node_id]:
                click.echo(f"  volume    {name} on {host.name}")
        for note in find_notes(group, self.hosts):
            click.echo(f"  note      {note}")


def _raw(value: Json) -> bytes:
    return json.dumps(value).encode()
