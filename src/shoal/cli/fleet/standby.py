"""Gives a new swarm standby copies, so that a team which stops after its first deployment survives a host."""

from __future__ import annotations

import click

from shoal.cli.fleet.remote import Remote
from shoal.client.connection import RemoteError
from shoal.client.waiting import wait_for
from shoal.core.fleet.forming import FleetPlan
from shoal.core.settings.swarm import STANDBY
from shoal.lib.json_types import Json

POOL_SECONDS = 300.0
# It is set when the swarm is created, since the next run after an interruption finds an existing swarm.
FOUNDING: Json = {"Spec": {"Labels": {STANDBY.label: "true"}}}
COSTS = (
    "Standby copies are on: your data gets a copy on a second host, seconds old. A database's commits then take about "
    "twice as long, and each host reserves 2 GB or more beside the data. --standby=false declines."
)


def announce(plan: FleetPlan, given: bool | None) -> bool:
    """Say what a run does about standby copies, and return whether it turns them on."""
    if plan.hosts[0].step != "init":
        if given is not None:
            click.echo("Note: --standby only applies to a new swarm; use `shoal swarm update --standby`.")
        return False
    is_wanted = len(plan.hosts) > 1 if given is None else given
    if is_wanted:
        click.echo(COSTS)
    return is_wanted


def settle(manager: Remote) -> None:
    """Wait until every node has its pool. If one can't have any, turn standby copies off again."""

    def as_by_default(spec: Json) -> Json:
        return {**spec, "Labels": {**spec["Labels"], STANDBY.label: "auto"}}

    try:
        manager.shoal.get("/shoal/standby/switch")
    except RemoteError as error:
        manager.shoal.change("/swarm", as_by_default)
        click.echo(
            f"warning: the swarm has no standby copies: {error.message}; then run `shoal swarm update --standby`"
        )
    else:
        wait_for(lambda: not manager.shoal.get("/shoal/standby")["WithoutPool"], "the nodes' pools", POOL_SECONDS)
