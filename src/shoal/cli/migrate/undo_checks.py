"""Makes sure that Docker can still run a group, before it stops in Shoal. Either swarm may have changed since."""

from __future__ import annotations

import click

from shoal.cli.fleet.remote import Remote, on_each, refuse
from shoal.cli.migrate import journal
from shoal.cli.migrate.preparing import pull_image
from shoal.cli.migrate.swarms import Swarms
from shoal.core.migrate.inventory import Group, Member, belong_together
from shoal.core.migrate.obstacles import find_notes_of_work, find_obstacles_back, find_work_that_a_return_ends
from shoal.core.migrate.plans import SWITCHED, as_planned, plan_return
from shoal.model.base import replace


def prepare_return(swarms: Swarms, group: Group) -> None:
    """Check the way back, and pull the images that Docker has lost. Raises ShoalError with the obstacles."""
    extra = sorted({node["ID"] for node in swarms.shoal.get("/nodes")} - swarms.nodes.keys())
    refuse([f"Shoal's node {each} has no Docker for its data to return to: drain and remove it" for each in extra])
    entry = swarms.entries.get(group.name)
    # one that is on its way may run nowhere, and isn't held up
    if entry is None or entry.state != SWITCHED:
        return
    ours = {each.name: each for each in journal.read_services(swarms.shoal)}
    hosts = swarms.hosts()
    group = as_planned(group, plan_return(entry, group, ours, {host.node_id: host.shoal_volumes for host in hosts}))
    members = group.members
    staying = [ours[name] for name in sorted(ours.keys() - {member.name for member in members})]
    removed = [
        f"{each.name} was removed from Docker, so it can't return: move it by hand, or remove it from Shoal too"
        for each in staying
        if each.name in entry.places
    ]
    ended = find_work_that_a_return_ends(group, ours)
    refuse([*swarms.node_obstacles(), *removed, *ended, *find_obstacles_back(group, hosts, staying)])
    refuse([text for member in group.lasting if member.expected_count for text in _restore_image(swarms, member)])
    for member in group.lasting:
        for note in find_notes_of_work(replace(member, is_busy=ours.get(member.name, member).is_busy)):
            click.echo(f"Note: {note}")
    for other in staying:
        if any(belong_together(other, member) for member in members):
            click.echo(f"Note: {other.name} stays in Shoal, and will only reach the group at its published ports")


def _restore_image(swarms: Swarms, member: Member) -> list[str]:
    """Return an obstacle for each host that needs a service's image and can't get it. Parking lets it be pruned."""
    image = member.container["Image"]

    def has_image(remote: Remote) -> bool:
        return pull_image(remote, remote.docker, image)

    needing = [each for each in swarms.remotes if swarms.node_ids[each.name] in member.tied_node_ids]
    if not needing and not any(each.docker.find(f"/images/{image}/json") for each in swarms.remotes):
        needing = [each for each in swarms.remotes if swarms.node_ids[each.name] in member.place.node_ids]
    return [
        f"{remote.name}: Docker no longer has the image {image} of {member.name}: pull, build or load it there"
        for remote, has in zip(needing, on_each(has_image, needing), strict=True)
        if not has
    ]
