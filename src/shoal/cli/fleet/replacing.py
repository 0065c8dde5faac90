"""Puts a new host in the place of a dead node. That node is removed last, so a second run can complete the first."""

from __future__ import annotations

from functools import partial

import click

from shoal.cli.fleet.forming import Forming, examine, show_plan
from shoal.cli.fleet.remote import Remote, refuse
from shoal.cli.fleet.survey import membership_of, survey
from shoal.client.waiting import wait_for
from shoal.core.fleet.forming import Wish
from shoal.core.fleet.hosts import Package
from shoal.core.fleet.replacing import demoted, find_dead_node, former_role, loss_obstacles, with_labels_of
from shoal.errors import ShoalError
from shoal.lib.json_types import Json

DEMOTION_SECONDS = 120.0
REBUILD_SECONDS = 3600.0


def replace_node(
    manager: Remote,
    name: str,
    new: Remote,
    packages: tuple[Package, ...],
    *,
    encrypts: bool | None,
    force: bool,
    keeps_firewalls: bool | None = None,
) -> None:
    """Replace the node `name`, and wait for the members that it had. Raises ShoalError."""
    api, successor_id = manager.shoal, survey(new).membership.node_id
    dead = find_dead_node(name, api.get("/nodes"), successor_id)
    forming = None
    if dead is None:
        click.echo(f"The swarm has no dead node {name}, and {new.name} has joined already.")
    else:
        if not force:
            refuse(loss_obstacles(dead["ID"], api.get("/shoal/host-failures")))
        managers = (manager.name, new.name) if former_role(dead["Spec"]) == "manager" else (manager.name,)
        wish = Wish(managers=managers, packages=packages, encrypts=encrypts, keeps_firewalls=keeps_firewalls)
        forming = Forming([manager, new], wish)
        plan = forming.plan()
        show_plan(plan)
        refuse(plan.obstacles)
        plan = forming.install(plan)
        # it may have come back meanwhile
        find_dead_node(dead["ID"], api.get("/nodes"), successor_id)
        # first: as the fourth of four managers, the new one would be needed for a majority
        api.change(path := f"/nodes/{dead['ID']}", demoted)
        wait_for(lambda: not api.get(path).get("ManagerStatus"), f"{name} to be demoted", DEMOTION_SECONDS)
        forming.form(plan)
        api.change(f"/nodes/{membership_of(new).node_id}", partial(with_labels_of, dead["Spec"]))
        # the losses were checked above
        api.delete(path, {"force": True})
        click.echo(f"Removed node {name}.")
        forming.settle_firewalls(manager)
        forming.warn_of_web_ports()
    if examine(new):
        raise ShoalError(f"{new.name} has joined, but has the problems above. The same command continues.")
    new.wait_while(lambda: _missing_members(api.get("/shoal/members")), "members", REBUILD_SECONDS)
    click.echo("No service lacks a member.")
    if forming is not None:
        forming.fail_for_firewalls()


def _missing_members(services: list[Json]) -> str:
    return "; ".join(
        ", ".join([f"{each['Service']} has {each['Ready']} of {each['Replicas']}", *each["Waits"]])
        for each in services
        if each["Ready"] < each["Replicas"]
    )
