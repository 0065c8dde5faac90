"""The plan of a move, which the journal has before the first step: what goes where, which way, and the way back.

The hosts say where the volumes are. Tasks only tell which of several volumes of one name is the current one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from shoal.core.migrate.docker_placement import only
from shoal.core.migrate.inventory import Group, Member, Place, reason_to_stop_first, uses_volume
from shoal.model.base import Struct, replace

SWITCHING, SWITCHED, RETURNING = "switching", "switched", "returning"
# the names of one engine's volumes, by the id of each node
Volumes = Mapping[str, Sequence[str]]


class Entry(Struct):
    """A group that isn't wholly Docker's. Shoal 0.7 wrote only the first four fields.

    Attributes:
        places: by service, the nodes of its data, and how many of its tasks ran in Docker.
        stops_first: the user says it must never run twice.
        overlaps: it moves while it runs in both swarms, and not with a pause.
        volumes: by node, those that move.
        in_shoal: the way back of a return: by name, the services as Shoal had them, with their running tasks.
        constraints: by service, those that it keeps in Docker.
    """

    group: str
    state: str
    places: dict[str, Place]
    stops_first: bool = False
    overlaps: bool = False
    volumes: dict[str, list[str]] = {}
    in_shoal: dict[str, Member] = {}
    constraints: dict[str, tuple[str, ...]] = {}


def plan_switch(earlier: Entry | None, group: Group, in_docker: Volumes, stops_first: bool) -> Entry:
    """Return the plan of a switch. `earlier`: that of a move which isn't complete."""
    entry = earlier or Entry(group=group.name, state=SWITCHING, places={}, overlaps=True)
    # once a service is parked, the volumes may be on their way, and Docker still lists those that have left
    if not (group.is_parked and entry.volumes):
        entry = replace(entry, volumes=volumes_to_move(group, in_docker))
        group = located(group, entry.volumes)
    stops_first = stops_first or entry.stops_first
    # on its way back, the group may run nowhere
    overlaps = entry.overlaps and entry.state == SWITCHING and _may_run_twice(group, stops_first)
    return replace(entry, state=SWITCHING, places=_places(group), stops_first=stops_first, overlaps=overlaps)


def plan_undo(entry: Entry, group: Group) -> Entry:
    """Return the plan that brings a group to Docker from wherever a move has left it."""
    return replace(entry, state=RETURNING, places=_places(group), overlaps=_may_run_twice(group, entry.stops_first))


def plan_return(entry: Entry, group: Group, started: Mapping[str, Member], in_shoal: Volumes) -> Entry:
    """Return the plan of `back`. `started`: by name, Shoal's services, except those that await their start."""
    ours = Group(name=group.name, members=tuple(started[each.name] for each in group.members if each.name in started))
    # while one of the services is started, Shoal has all the volumes; otherwise only the earlier plan knows them
    if entry.state != SWITCHED and not (entry.in_shoal and ours.members):
        return plan_undo(entry, group)
    later = (
        _with_later_place(each, started[each.name].place) if each.name in started else each for each in group.members
    )
    group = located(replace(group, members=tuple(later)), in_shoal)
    entry = replace(
        plan_undo(entry, group),
        volumes={node_id: used_volumes(group, names) for node_id, names in in_shoal.items()},
        in_shoal=entry.in_shoal | {each.name: each for each in located(ours, in_shoal).members},
    )
    kept = {each.name: _lasting_constraints(each, in_shoal) for each in as_planned(group, entry).lasting}
    return replace(entry, constraints={name: constraints for name, constraints in kept.items() if constraints})


def as_switched(entry: Entry) -> Entry:
    """Return the entry of a group that is in Shoal. The next return makes its own plan."""
    return Entry(group=entry.group, state=SWITCHED, places=entry.places, stops_first=entry.stops_first)


def as_planned(group: Group, entry: Entry) -> Group:
    """Return Docker's services with the nodes and the numbers of tasks that a plan expects.

    A service that runs in Shoal must run in Docker too, even if it was down when it left. One task is enough then,
    since Docker may never have had room for more.
    """

    def planned(member: Member) -> Member:
        place, ours = entry.places[member.name], entry.in_shoal.get(member.name)
        count = place.running_count or (min(ours.expected_count, 1) if ours else 0)
        return replace(member, place=replace(place, running_count=count))

    return replace(group, members=tuple(map(planned, group.members)))


def _places(group: Group) -> dict[str, Place]:
    return {member.name: member.place for member in group.members}


def _may_run_twice(group: Group, stops_first: bool) -> bool:
    return not stops_first and not reason_to_stop_first(group)


def _with_later_place(member: Member, place: Place) -> Member:
    """Return a service whose tasks may have moved in Shoal. Slots that were dropped stay put."""
    if not place.node_ids:
        return member
    slots = member.place.slots | place.slots if member.has_data_by_slot else place.slots
    return replace(member, place=replace(place, running_count=member.place.running_count, slots=slots))


def _lasting_constraints(member: Member, volumes: Volumes) -> tuple[str, ...]:
    """Docker would start a service that returns without a running task on any node, with an empty volume."""
    holders = holders_of(member, volumes)
    if member.expected_count or member.is_global or not (holders or member.folders):
        return ()
    homes = member.tied_node_ids or holders or set(member.place.node_ids)
    return only(homes, volumes) if len(homes) > 1 else tuple(f"node.id=={node_id}" for node_id in homes)


def used_volumes(group: Group, names: Sequence[str]) -> list[str]:
    return sorted(name for name in names if any(uses_volume(member, name) for member in group.members))


def volumes_to_move(group: Group, in_docker: Volumes) -> dict[str, list[str]]:
    """Return, by node, the volumes that move to Shoal.

    If a task has or last had one of a name, the others of that name are stale. They stay, or a task might get them.
    """

    def moves(name: str, node_id: str) -> bool:
        visited = (each for member in group.members if uses_volume(member, name) for each in member.place.node_ids)
        current = [each for each in visited if name in in_docker.get(each, ())]
        return not current or node_id in current

    return {
        node: [name for name in used_volumes(group, names) if moves(name, node)] for node, names in in_docker.items()
    }


def holders_of(member: Member, volumes: Volumes, slot: int = 0) -> set[str]:
    """Return the nodes that have a volume of a service, or one that only this slot has."""
    return {node_id for node_id, names in volumes.items() if any(uses_volume(member, name, slot) for name in names)}


def located(group: Group, volumes: Volumes) -> Group:
    """Return a group whose tasks are on the nodes that have their volumes, wherever they last ran."""
    return replace(group, members=tuple(replace(each, place=_place_of_data(each, volumes)) for each in group.members))


def _place_of_data(member: Member, volumes: Volumes) -> Place:
    place, holders = member.place, holders_of(member, volumes)
    if member.is_global and holders:
        homes = tuple(sorted(member.tied_node_ids & holders or holders))
        return replace(place, node_ids=homes, running_node_ids=homes if place.running_node_ids else ())
    if member.has_data_by_slot:
        found = {slot: holders_of(member, volumes, slot) for slot in range(1, member.replicas + 1)}
    else:
        found = dict.fromkeys(place.slots or [1], holders)
    return replace(place, slots=place.slots | {slot: min(nodes) for slot, nodes in found.items() if len(nodes) == 1})
