"""`shoal node failover`, and what `shoal swarm update` says and checks about standby copies."""

from __future__ import annotations

from collections.abc import Mapping

import click
import msgspec

from shoal.cli.deployments.effects.consent import Consent
from shoal.cli.dry_runs import accepting
from shoal.cli.grammar import command, flag
from shoal.cli.node_lookup import resolve
from shoal.cli.session import connect, fail_with
from shoal.cli.volumes.progress import answers, follow_move
from shoal.client.connection import Client
from shoal.core.settings.swarm import STANDBY_FAILOVER, SWARM, has_standby_copies
from shoal.errors import ShoalError
from shoal.lib.json_types import Json
from shoal.lib.units import SECOND_NS
from shoal.model.stacks.effects import Effect

NOT_FAILED_OVER = "nothing was failed over"


@command("failover", "[OPTIONS] NODE", "Restore all data of a lost node from its standby copies")
@accepting("the loss of the writes that the copies lack")
@flag("--detach", text="Don't wait for the end", short="-d")
@flag("--dry-run", text="Only show what would be restored and lost")
@click.argument("name", metavar="NODE")
def failover(name: str, detach: bool | None, dry_run: bool | None, **given: object) -> None:
    """Fail a node over. The swarm goes on with it if this command is interrupted."""
    client = connect()
    path = f"/shoal/nodes/{resolve(client, name)}/failover"
    planned = client.post(path, query={"dryRun": True})
    effects = msgspec.convert(planned["Effects"], list[Effect])
    for each in planned["Failovers"]:
        _print_plan(each)
    if dry_run or not effects:
        Consent({"accept_losses": True}, is_dry_run=True).obtain(effects, "", NOT_FAILED_OVER)
        fail_with(_left_behind(planned))
        return
    Consent(given).obtain(effects, f"Fail {name} over?", NOT_FAILED_OVER)
    begun, errors = client.post(path), []
    for each in (each for each in begun["Failovers"] if each["MoveID"] and not detach):
        try:
            follow_move(client, each["MoveID"])
        except ShoalError as error:
            errors.append(error.message)
        else:
            click.echo(f"Restored {', '.join(each['Volumes'])} on {each['Target']}.")
    click.echo(f"What {name} has of this data is outdated from now on; `shoal status` says how to get its last writes.")
    fail_with([*errors, *_left_behind(begun)])


def _print_plan(plan: Json) -> None:
    if plan["Obstacle"]:
        return
    click.echo(f"{', '.join(plan['Volumes'])}: from the standby copy on {plan['Target']}")
    if plan["OlderThanRelease"]:
        steps = f"; these run again: {', '.join(plan['RepeatedSteps'])}" if plan["RepeatedSteps"] else ""
        click.echo(f"  that copy is older than the live release{steps}")


def _left_behind(answer: Json) -> list[str]:
    refused = [each for each in answer["Failovers"] if each["Obstacle"]]
    errors = [
        f"{', '.join(each['Volumes']) or each['Stack']} can't be failed over: {each['Obstacle']}" for each in refused
    ]
    return errors + [f"{name} has no standby copy: see shoal volume backups {name}" for name in answer["WithoutCopy"]]


def check_switch(client: Client, given: Mapping[str, str]) -> list[list[str]] | None:
    """Return the groups of services that these labels restart; None if they leave standby copies as they are.

    Raises:
        ShoalError: a node can't have a pool.
    """
    labels = client.get("/swarm")["Spec"].get("Labels") or {}
    changed = {**labels, **given}
    is_on = has_standby_copies(SWARM.to_store(changed))
    if is_on == has_standby_copies(labels):
        return None
    return list(client.get("/shoal/standby/switch", {"off": not is_on})["Restarts"])


def print_switch(client: Client, restarts: list[list[str]]) -> None:
    """Return once every node has its pool, so that the next deployment's data begins in it."""
    state = next(each for each in answers(client, "/shoal/standby") if not each["IsOn"] or not each["WithoutPool"])
    if state["IsOn"]:
        click.echo("Data moves into a pool on its node, and then gets a standby copy; see shoal status.")
    else:
        click.echo("The standby copies are deleted, and data moves out of the pools.")
    for names in restarts:
        click.echo(f"For that, these restart once: {', '.join(names)}")


def print_automatic_failover(labels: Mapping[str, str]) -> None:
    """The setting may be an earlier one, which comes back with the copies."""
    if not has_standby_copies(labels) or not STANDBY_FAILOVER.of(labels):
        return
    duration = f"{STANDBY_FAILOVER.of(labels) / SECOND_NS:g}s"
    click.echo(
        f"A node that reaches neither a leader nor its standby node for {duration} stops those of its services "
        "that can then be failed over.\nA dead host or disk loses the writes of up to 15 seconds, or of "
        f"up to a minute right after a burst of writes. One that is cut off, or whose shoald has stopped, "
        f"also loses those of these {duration}."
    )
