"""Finds what a switch, a return or the end of Docker's swarm would break or lose, before anything stops."""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from shoal.core.migrate.docker_placement import reason_not_to_return
from shoal.core.migrate.inventory import (
    ENDED_STATES,
    UNSTARTED_STATE,
    Group,
    Member,
    service_of,
    uses_volume,
)
from shoal.core.migrate.plans import Volumes, holders_of, located, used_volumes, volumes_to_move
from shoal.language.host_paths import is_within
from shoal.lib.json_types import Json
from shoal.model.base import Struct

_LASTING_PLACEHOLDERS = re.compile(r"\{\{ *\.(Service\.Name|Task\.Slot|Node\.ID|Node\.Hostname) *\}\}")


class DockerHost(Struct):
    """A node with the containers and volumes of both engines.

    `can_rename`: the volumes of both engines are on one mount. `root`: Docker's data root.
    """

    name: str
    node_id: str
    containers: tuple[Json, ...] = ()
    volumes: tuple[Json, ...] = ()
    shoal_containers: tuple[Json, ...] = ()
    shoal_volumes: tuple[str, ...] = ()
    can_rename: bool = True
    is_active: bool = True
    root: str = "/var/lib/docker"
    remaps_users: bool = False

    @property
    def live_containers(self) -> list[Json]:
        """Docker's containers that run, or may be about to."""
        return [each for each in self.containers if each["State"] not in ENDED_STATES]

    def plain_among(self, names: Collection[str]) -> list[str]:
        """Return those of Docker's volumes whose data is in Docker's own directory."""
        plain = (each["Name"] for each in self.volumes if each["Driver"] == "local" and not each["Options"])
        return [name for name in plain if name in names]


def moving_volumes(group: Group, hosts: Sequence[DockerHost]) -> Volumes:
    """Return the volumes that move with a group."""
    return volumes_to_move(group, {host.node_id: [volume["Name"] for volume in host.volumes] for host in hosts})


def find_obstacles(
    group: Group, hosts: Sequence[DockerHost], shoal_services: Collection[str], discards_anonymous: bool
) -> Iterator[str]:
    """Yield what keeps a group from moving, while it is wholly Docker's."""
    moving = moving_volumes(group, hosts)
    plain = {host.node_id: host.plain_among(moving[host.node_id]) for host in hosts}
    group = located(group, moving)
    for member in group.members:
        yield from (f"{member.name}: {text}" for text in _of_member(member, shoal_services))
        yield from _of_work(member, f"{_how_to_stop(member)}, or start it if it is a server")
        yield from _of_unclear_data(member, hosts, plain, "start it, or remove the stale ones with docker volume rm")
    for host in hosts:
        if not host.is_active and any(host.node_id in member.tied_slots.values() for member in group.members):
            yield f"{host.name}: tasks must start there again, but the node takes none: make it active in both swarms"
        names = moving[host.node_id]
        yield from (f"{host.name}: {text}" for text in _of_volumes(group, host, names))
        yield from (f"{host.name}: {text}" for text in _of_paths(group, host, names))
        yield from (f"{host.name}: {text}" for text in _of_containers(group, host, names, discards_anonymous))


def _of_member(member: Member, shoal_services: Collection[str]) -> Iterator[str]:
    if member.name in shoal_services:
        yield "Shoal has a service of this name already: remove one of them"
    for name in member.volumes:
        if "{{" in _LASTING_PLACEHOLDERS.sub("", name):
            yield f"the volume {name} would get another name in Shoal, and be empty: give it a fixed name"
    if reason := reason_not_to_return(member):
        yield f"{reason}, so there would be no way back: move it by hand"
    # any update makes Docker run a job, so it can't be paused or parked
    if member.is_job and member.has_schedule:
        yield "Docker would go on running this job on its schedule: remove it, and deploy it in Shoal afterwards"


def _of_work(member: Member, remedy_if_ended: str) -> Iterator[str]:
    """A move ends every task, and starts every slot anew. `member`: in the swarm that it leaves."""
    if member.is_busy and member.is_job:
        yield f"the job {member.name} is running: wait until it has ended, or remove it"
    elif member.is_busy and member.is_meant_to_end:
        what = "a scheduled run" if member.runs_only_when_due else "the only run"
        yield (
            f"{what} of {member.name} is in progress: wait until it has ended, or {_how_to_stop(member)}. If it is a "
            "server, give it the restart condition any"
        )
    elif remedy_if_ended and member.has_ended and not member.runs_only_when_due:
        yield f"{member.name} has ended, and the move would run it again: {remedy_if_ended}"


def _of_unclear_data(member: Member, hosts: Sequence[DockerHost], volumes: Volumes, remedy: str) -> Iterator[str]:
    holders, homes = holders_of(member, volumes), member.tied_node_ids
    is_unclear = homes - holders and holders - homes if homes else len(holders) > 1
    if is_unclear and not member.is_job:
        names = ", ".join(host.name for host in hosts if host.node_id in holders)
        yield f"{member.name} has volumes on {names}, and no task shows where it must start: {remedy}"


def _how_to_stop(member: Member) -> str:
    return "remove it" if member.is_global else "scale it to 0"


def _of_volumes(group: Group, host: DockerHost, moving: Sequence[str]) -> Iterator[str]:
    if host.plain_among(moving) and not host.can_rename:
        yield "the engines' volumes are on different mounts: give Shoal a data-root next to Docker's"
    has_folders = any(each.folders and host.node_id in each.place.node_ids for each in group.members)
    if host.remaps_users and (moving or has_folders):
        yield "with Docker's userns-remap, the data has other owners than Shoal's tasks expect: move it by hand"
    for name in used_volumes(group, host.shoal_volumes):
        yield f"Shoal has a volume {name} already: remove it, if its data isn't needed"


def _of_paths(group: Group, host: DockerHost, moving: Sequence[str]) -> Iterator[str]:
    binds = _binds(group, host)
    for name in moving:
        for user, path in binds:
            if is_within(path, f"{host.root}/volumes/{name}"):
                yield f"{user} mounts {path}, which moves away: mount the volume {name} by its name"


def _binds(group: Group, host: DockerHost) -> list[tuple[str, str]]:
    """Return who mounts which path of a host: the group's services, and all containers."""
    users = [(member.name, member.container) for member in group.members]
    users += ((service_of(each) or f"container {each['Id'][:12]}", each) for each in host.live_containers)
    mounts = ((user, mount) for user, container in users for mount in container.get("Mounts") or ())
    return sorted({(user, mount["Source"]) for user, mount in mounts if mount.get("Type", "bind") == "bind"})


def _of_containers(group: Group, host: DockerHost, moving: Sequence[str], discards_anonymous: bool) -> Iterator[str]:
    members = {member.name: member for member in group.members}
    networks = {name for member in group.members for name in member.networks} - {"host", "bridge"}
    for container in host.live_containers:
        member = members.get(service_of(container))
        mounts = [each for each in container.get("Mounts") or () if each["Type"] == "volume"]
        is_unstarted = container["State"] == UNSTARTED_STATE
        if member is None:
            verb = "remove" if is_unstarted else "stop"
            shared = {each["Name"] for each in mounts} & set(moving)
            shared |= networks & _networks_of(container)
            if shared:
                yield f"container {container['Id'][:12]} uses {', '.join(sorted(shared))}, and doesn't move: {verb} it"
        elif is_unstarted:
            continue
        elif not member.expected_count and not member.is_job and not member.runs_only_when_due:
            yield (
                f"no task of {member.name} is healthy, so nothing would show that it works in Shoal: wait until one "
                f"is, or {_how_to_stop(member)}"
            )
        elif not discards_anonymous:
            for mount in (each for each in mounts if not uses_volume(member, each["Name"])):
                yield (
                    f"{member.name} has an anonymous volume at {mount['Destination']}, which Docker deletes with its "
                    "task: copy its data to a named volume, or use --discard-anonymous-volumes"
                )


def find_obstacles_back(group: Group, hosts: Sequence[DockerHost], staying: Sequence[Member]) -> Iterator[str]:
    """Yield what keeps a group from returning. Its places are those in Shoal; `staying`: Shoal's other services."""
    volumes = {host.node_id: host.shoal_volumes for host in hosts}
    for member in group.lasting:
        yield from _of_unclear_data(member, hosts, volumes, "keep them on one host, with shoal volume move or rm")
    services = {member.name for member in (*group.members, *staying)}
    for host in hosts:
        if not host.is_active and any(host.node_id in member.tied_node_ids for member in group.lasting):
            yield f"{host.name}: tasks must start there again, but Docker's node takes none: make it active"
        for name in used_volumes(group, host.shoal_volumes):
            users = [f"Shoal's service {each.name}" for each in staying if uses_volume(each, name)]
            # Shoal keeps a volume even for a container that has ended
            for engine, containers in (("Docker", host.live_containers), ("Shoal", host.shoal_containers)):
                others = (each for each in containers if service_of(each) not in services)
                users += (f"{engine}'s container {each['Id'][:12]}" for each in others if _has_volume(each, name))
            yield from (f"{host.name}: {user} must be removed first, since it uses the volume {name}" for user in users)


def find_work_that_a_return_ends(group: Group, in_shoal: Mapping[str, Member]) -> Iterator[str]:
    """Yield the work in Shoal that a return would end or repeat. `in_shoal`: by name."""
    for member in (each for each in group.members if each.name in in_shoal):
        ours = in_shoal[member.name]
        remedy = f"remove it from both swarms, or {_how_to_stop(member)} in Shoal if Docker should run it"
        yield from _of_work(ours, remedy if member.has_slots else "")
        if ours.is_busy and not ours.is_meant_to_end and not member.has_slots:
            yield f"{member.name} had no replicas in Docker: scale it to 0 in Shoal, and up in Docker after the return"


def _has_volume(container: Json, name: str) -> bool:
    return any(mount.get("Name") == name for mount in container.get("Mounts") or ())


def find_obstacles_to_finish(
    groups: Sequence[Group], moved: Collection[str], hosts: Sequence[DockerHost], networks: Collection[str]
) -> Iterator[str]:
    """Yield what still depends on Docker's swarm. `moved`: the groups in Shoal. `networks`: those of that swarm."""
    for group in groups:
        if group.name not in moved:
            yield f"group {group.name} isn't in Shoal: switch or remove it"
        elif names := ", ".join(member.name for member in group.lasting if not member.is_parked):
            yield f"deployed in Docker after the switch: {names}: deploy in Shoal instead, and remove from Docker"
    for host in hosts:
        for container in (each for each in host.live_containers if not service_of(each)):
            for name in sorted(_networks_of(container).intersection(networks)):
                yield f"{host.name}: container {container['Id'][:12]} would lose the network {name}: disconnect it"


def _networks_of(container: Json) -> set[str]:
    return set((container.get("NetworkSettings") or {}).get("Networks") or ())


def find_notes(group: Group, hosts: Sequence[DockerHost]) -> Iterator[str]:
    """Yield what the owner should know about a move."""
    for member in group.members:
        if member.is_job:
            yield f"{member.name} is a job, and doesn't run again until it is deployed"
        yield from find_notes_of_work(member)
        if re.search(r"\{\{[^}]*\.(Service|Task)\.ID", json.dumps(member.container)):
            yield f"{member.name} has a template with an id that changes"
        requested = (member.spec.get("EndpointSpec") or {}).get("Ports") or ()
        if any(not port.get("PublishedPort") and port.get("PublishMode") == "host" for port in requested):
            yield f"{member.name} has a port in host mode without a number, which every task chooses anew"
    by_node = moving_volumes(group, hosts)
    for host in hosts:
        moving = by_node[host.node_id]
        for name in (volume["Name"] for volume in host.volumes):
            if name not in moving and any(uses_volume(member, name) for member in group.members):
                yield f"the volume {name} on {host.name} is from an earlier task, and stays with Docker"
        for user, path in _binds(group, host) if moving else ():
            sees_all = is_within(f"{host.root}/volumes", path) and is_within(path, host.root)
            if sees_all and all(user != member.name for member in group.members):
                yield f"{user} on {host.name} will no longer find {', '.join(moving)} in {path}: does it take backups?"


def find_notes_of_work(member: Member) -> Iterator[str]:
    """Yield what a move in either direction repeats."""
    if member.runs_only_when_due and member.has_slots:
        remedy = "" if member.is_global else ", unless it has 0 replicas at the switch"
        yield f"{member.name} has a schedule, but also runs once with each move{remedy}"
    elif member.is_busy and not member.always_restarts and not member.is_meant_to_end:
        yield f"{member.name} is stopped and started anew: if it is meant to end, wait until it has"
