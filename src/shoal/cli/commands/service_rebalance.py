"""`shoal service rebalance`: spreads a service's tasks evenly, one move at a time."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any

import click

from shoal.cli.grammar import command, flag
from shoal.cli.project_names import service_argument
from shoal.cli.session import connect
from shoal.errors import ShoalError
from shoal.language.texts import shorten_id

POLL_SECONDS = 0.5


@command("rebalance", "[OPTIONS] SERVICE", "Move tasks of a replicated service to nodes that run fewer")
@flag("--detach", text="Don't wait for the tasks to move", short="-d")
@flag("--dry-run", text="Only show what would move")
@service_argument("name")
def rebalance(name: str, detach: bool | None, dry_run: bool | None) -> None:
    """Rebalance a service. Each task runs on its new node before it stops on the old one."""
    client = connect()
    path = f"/shoal/services/{client.get(f'/services/{name}')['ID']}/rebalance"
    response = client.get(path) if dry_run else client.post(path)
    for move in response["Moves"]:
        click.echo(f"{name}.{move['Slot']}: {_node(move['From'])} -> {_node(move['To'])} ({move['Why']})")
    if response["Hindrance"]:
        waits = not dry_run and response.get("WaitsForHindrance", True)
        later = "; the tasks move once that is over" if waits else ""
        click.echo(f"nothing moves now: {response['Hindrance']}{later}")
    elif not response["Moves"]:
        click.echo("nothing moves: the tasks are already spread as evenly as possible")
    if dry_run or detach or response["Hindrance"]:
        return
    while (response := client.get(path))["Rebalancing"]:
        time.sleep(POLL_SECONDS)
    if response["Hindrance"] and not response.get("WaitsForHindrance", True):
        raise ShoalError(f"not all tasks of {name} have moved: {response['Hindrance']}")


def _node(node: Mapping[str, Any]) -> str:
    return str(node["Hostname"] or shorten_id(node["ID"]))
