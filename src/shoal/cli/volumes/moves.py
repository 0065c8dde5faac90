"""`shoal volume move`, `cancel` and `accept`, and `shoal node drain`."""

from __future__ import annotations

import shlex
from collections.abc import Mapping
from typing import Any

import click

from shoal.cli.dry_runs import DRY_RUN, print_dry_run
from shoal.cli.grammar import command, flag
from shoal.cli.node_lookup import resolve
from shoal.cli.session import connect
from shoal.cli.volumes.progress import (
    Display,
    answers,
    check_move,
    follow_move,
    going_on_if_interrupted,
    is_over,
    volume_path,
)
from shoal.errors import InvalidArgument, ShoalError


@command("move", "[OPTIONS] VOLUME NODE", "Move a volume and its tasks to another node")
@flag("--detach", text="Don't wait for the end", short="-d")
@DRY_RUN
@flag("--from", "string", "Node to take it from, if several have a volume of this name")
@click.argument("name", metavar="VOLUME")
@click.argument("node")
def move(name: str, node: str, detach: bool | None, **given: Any) -> None:
    """Move a volume. The swarm goes on with it if this command is interrupted."""
    client = connect()
    body = {"Node": resolve(client, node), "Source": resolve(client, given["from"] or "")}
    if given["dry_run"]:
        print_dry_run(client, volume_path(name, "plans/move"), {"node": body["Node"], "source": body["Source"]})
        return
    with going_on_if_interrupted("move", cancelled_by=name):
        move_id = client.post(volume_path(name, "move"), body)["ID"]
        click.echo(name if detach else _moved(follow_move(client, move_id)))


def _moved(move: Mapping[str, Any]) -> str:
    sentences = [f"Moved {', '.join(move['Volumes'])} to {move['Target']}."]
    folders = [each for each in move["Volumes"] if each.startswith("/")]
    if folders != move["Volumes"]:
        sentences.append(f"{move['Source']} keeps the old copy for a day.")
    for folder in folders:
        kept = f"{move['Source']} keeps {folder}.old-TIME until you remove it."
        sentences.append(
            f"Both nodes have the same {folder}, so it was not copied." if folder in move["Shared"] else kept
        )
    return " ".join(sentences)


@command("cancel", "VOLUME", "Cancel the move, restore, backup or rehearsal of a volume")
@click.argument("name", metavar="VOLUME")
def cancel(name: str) -> None:
    """Cancel a move; its tasks go on where they were."""
    connect().post(volume_path(name, "cancel"))
    click.echo(name)


@command("accept", "[OPTIONS] VOLUME", "Make a copy of a volume or folder the current one, as it is")
@flag("--always", text="Also accept all later changes, as for a cache or a spool; =false takes that back")
@flag("--node", "string", "Node whose copy is meant, if there are several")
@click.argument("name", metavar="VOLUME")
def accept(name: str, always: bool | None, node: str | None) -> None:
    """Make a damaged copy the current one."""
    client = connect()
    if always is None:
        if client.post(volume_path(name, "accept"), {"Node": resolve(client, node or "")}, {"rebuilds": True}):
            click.echo(
                "This folder was rebuilt while its task ran. Later builds are accepted too, unless they are empty.\n"
                f"If it has data, take that back: shoal volume accept --always=false {shlex.quote(name)}",
                err=True,
            )
    elif node:
        raise InvalidArgument("--always is about the copies on all nodes: leave out --node")
    else:
        (client.post if always else client.delete)(volume_path(name, "replaceable"))
    click.echo(name)


@command("drain", "[OPTIONS] NODE", "Move a node's tasks, and the volumes of stateful ones, to other nodes")
@DRY_RUN
@flag("--wait", text="Return when no task is left on the node")
@click.argument("name", metavar="NODE")
def drain(name: str, dry_run: bool | None, wait: bool | None) -> None:
    """Drain a node."""
    client = connect()
    if dry_run:
        print_dry_run(client, f"/shoal/nodes/{resolve(client, name)}/plans/drain")
        return
    path = f"/shoal/nodes/{resolve(client, name)}/drain"
    # moves that were over before say nothing about this drain
    reported = {each["ID"] for each in client.get(path)["Moves"] if each["Phase"] in ("done", "failed")}
    client.post(path)
    if not wait:
        click.echo(name)
        return
    display = Display()
    try:
        state = next(each for each in answers(client, path) if _is_empty(name, each, reported, display))
    finally:
        display.clear()
    left = client.get(path)
    if movable := left.get("Movable"):
        raise ShoalError(
            f"the drain has stopped {', '.join(left['Waiting'])}, and doesn't move {', '.join(movable)} by itself: "
            f"use shoal volume move {shlex.quote(movable[0])} NODE, or make node {name} active again; "
            "if these tasks are meant to wait, give their services the label shoal.stateful.on-drain=wait"
        )
    click.echo(f"Node {name} is empty.")
    if waiting := left["Waiting"]:
        click.echo(f"Warning: these tasks can't move, and wait for the node: {', '.join(waiting)}", err=True)
    if state["Volumes"]:
        click.echo(f"Warning: these volumes are still on the node: {', '.join(state['Volumes'])}", err=True)


def _is_empty(name: str, state: Mapping[str, Any], reported: set[str], display: Display) -> bool:
    if state["Availability"] != "drain":
        raise ShoalError(f"node {name} is no longer drained")
    moves = [each for each in state["Moves"] if each["ID"] not in reported]
    for each in moves:
        check_move(each)
        if is_over(each):
            reported.add(each["ID"])
            display.clear()
            click.echo(_moved(each))
    if state["Down"] and state["Tasks"]:
        raise ShoalError(f"node {name} is down, so it can't stop or hand over {', '.join(state['Tasks'])}")
    if moves:
        display.show_move(moves[0])
    elif state["Tasks"]:
        display.show(name, f"waiting for {', '.join(state['Tasks'])}")
    return not state["Tasks"] and all(map(is_over, moves))
