"""Reads Docker's groups, and records the plan of each that has begun to move.

The record is the label of a config in Docker's swarm. So it survives every process and host, is there even if Shoal's
swarm is lost, and ends with the way back.
"""

from __future__ import annotations

import base64
import hashlib

import msgspec

from shoal.client.connection import Client
from shoal.core.migrate.inventory import Group, Member, find_groups, read_members
from shoal.core.migrate.plans import SWITCHING, Entry
from shoal.errors import NotFound
from shoal.model.base import replace

LABEL = "shoal-migrate.journal"


def read_entries(docker: Client) -> dict[str, Entry]:
    """Return the entries by group."""
    configs = docker.get("/configs", {"filters": {"label": [LABEL]}})
    entries = (msgspec.json.decode(config["Spec"]["Labels"][LABEL], type=Entry) for config in configs)
    return {entry.group: entry for entry in entries}


def write_entry(docker: Client, entry: Entry) -> None:
    name, labels = _config_name(entry.group), {LABEL: msgspec.json.encode(entry).decode()}
    if docker.find(f"/configs/{name}"):
        docker.change(f"/configs/{name}", lambda spec: {**spec, "Labels": labels})
    else:
        data = base64.b64encode(b"shoal migrate needs this for the way back").decode()
        docker.post("/configs/create", {"Name": name, "Labels": labels, "Data": data})


def remove_entry(docker: Client, group: Group) -> None:
    """Record that a group is wholly Docker's."""
    if docker.find(path := f"/configs/{_config_name(group.name)}"):
        docker.delete(path)


def _config_name(group: str) -> str:
    return f"shoal-migrate-{hashlib.sha256(group.encode()).hexdigest()[:16]}"


def read_services(swarm: Client) -> list[Member]:
    """Return the services of either swarm."""
    services = swarm.get("/services")
    specs = [service["Spec"] for service in services]
    targets = {
        each["Target"] for spec in specs for each in spec["TaskTemplate"].get("Networks") or spec.get("Networks") or ()
    }
    names = {target: swarm.get(f"/networks/{target}")["Name"] for target in targets}
    return read_members(services, swarm.get("/tasks"), names)


def read_groups(docker: Client, entries: dict[str, Entry]) -> list[Group]:
    """Return Docker's groups. A group with an entry keeps its name and members, whatever is deployed meanwhile."""
    members = read_services(docker)
    groups = []
    for entry in entries.values():
        # a service that was never parked may have been moved by Docker since
        recorded = tuple(
            replace(member, place=entry.places[member.name]) if member.is_parked or entry.state != SWITCHING else member
            for member in members
            if member.name in entry.places
        )
        groups.append(Group(name=entry.group, members=recorded))
    others = find_groups([each for each in members if not any(each.name in entry.places for entry in entries.values())])
    groups += (replace(group, name=f"{group.name}+") if group.name in entries else group for group in others)
    return sorted(groups, key=lambda group: group.name)


def find_group(groups: list[Group], name: str) -> Group:
    """Return a group. Raises NotFound."""
    for group in groups:
        if group.name == name:
            return group
    raise NotFound(f'there is no group "{name}": use one of {", ".join(group.name for group in groups) or "none"}')
