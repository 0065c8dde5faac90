"""`shoal volume backup`, `backups`, `rehearse` and `restore`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from shoal.cli.dry_runs import DRY_RUN, print_dry_run
from shoal.cli.grammar import command, flag
from shoal.cli.node_lookup import resolve
from shoal.cli.services.sending import print_warnings
from shoal.cli.session import Column, connect, fail_with, print_list
from shoal.cli.volumes.listing import ago
from shoal.cli.volumes.progress import (
    Display,
    answers,
    follow_move,
    full_name,
    going_on_if_interrupted,
    print_replaced,
    volume_path,
)
from shoal.client.connection import Client
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.units import moment_text, parse_time_ns

SWARM = "(swarm)"
SHORT_ID_CHARACTERS = 8
_REPOSITORY = flag("--repository", "string", "Secret that describes the repository (default: that of the volume)")


@command("backup", "[OPTIONS] [VOLUME...]", "Back up a volume now")
@flag("--detach", text="Don't wait for the end", short="-d")
@DRY_RUN
@flag("--new-repository", text="Start anew if the repository is gone or was replaced")
@flag("--rehearse", text="Then prove that the backup restores")
@flag("--swarm", text="Back up the swarm's own state instead")
@click.argument("names", metavar="VOLUME", nargs=-1)
def back_up(names: tuple[str, ...], detach: bool | None, swarm: bool | None, **given: bool | None) -> None:
    """Make backups one after the other, and wait for them."""
    if any(names) == bool(swarm):
        raise InvalidArgument("name a volume, or use --swarm")
    if given["rehearse"] and (detach or swarm):
        raise InvalidArgument("--rehearse can't be used with --detach or --swarm: leave one out")
    client, errors = connect(), []
    for name in (SWARM,) if swarm else names:
        if given["dry_run"]:
            print_dry_run(client, volume_path(name, "plans/backup"))
            continue
        awaited = client.post(volume_path(name, "backup"), query={"newRepository": bool(given["new_repository"])})
        if detach:
            click.echo(name)
            continue
        states = _results(client, "swarm" if swarm else name, awaited)
        failures = [error for state in states for error in _report("the swarm" if swarm else name, state)]
        if given["rehearse"] and not failures:
            failures = _await_rehearsals(client, name, client.post(volume_path(name, "rehearse")))
        errors += failures
    fail_with(errors)


@command("rehearse", "[OPTIONS] VOLUME", "Prove that a volume's newest backup restores, without touching its service")
@flag("--detach", text="Don't wait for the end", short="-d")
@flag("--node", "string", "Node to rehearse on (default: the one that has the volume)")
@click.argument("name", metavar="VOLUME")
def rehearse(name: str, detach: bool | None, node: str | None) -> None:
    """Rehearse a restore, and wait for it."""
    client = connect()
    awaited = client.post(volume_path(name, "rehearse"), query={"node": resolve(client, node or "")})
    if detach:
        click.echo(name)
        return
    fail_with(_await_rehearsals(client, name, awaited))


def _await_rehearsals(client: Client, name: str, awaited: dict[str, int]) -> list[str]:
    """Print the outcomes, and return the errors."""
    errors = []
    for result in _results(client, name, awaited, "Rehearsal"):
        if result["Error"]:
            errors.append(f"the rehearsal of {name} failed: {result['Error']}")
        else:
            click.echo(f"Rehearsed {name}: {result['Outcome']}.")
    return errors


def _results(client: Client, name: str, awaited: dict[str, int], part: str = "") -> Iterator[Any]:
    """Show the progress, and yield the state of each slot, or a `part` of it, once it has a new result."""
    display = Display()
    try:
        for answer in answers(client, "/shoal/backups"):
            if not awaited.keys() <= answer.keys():
                raise ShoalError(f"{name} is no longer backed up")
            states = {key: answer[key][part] if part else answer[key] for key in awaited}
            for key in [each for each, results in awaited.items() if states[each]["Results"] > results]:
                del awaited[key]
                display.clear()
                yield states[key]
            if not awaited:
                return
            progress = states[min(awaited)]["Progress"]
            display.show(name, progress["Text"], progress["Current"], progress["Total"])
    finally:
        display.clear()


def _report(name: str, state: Any) -> list[str]:
    """Print the result of a backup; return its error, if any."""
    if state["Error"]:
        return [f"{name} was not backed up: {state['Error']}"]
    for snapshot in state["Snapshots"]:
        what = "the swarm's state" if snapshot["Kind"] == "state" else f"the {snapshot['Kind']} of {snapshot['Volume']}"
        click.echo(f"Saved {what} as snapshot {snapshot['ID'][:SHORT_ID_CHARACTERS]}.")
    if state["Warning"]:
        click.echo(f"Warning: {state['Warning']}", err=True)
    return []


@command("backups", "[OPTIONS] [VOLUME]", "List the snapshots of a volume, or all in a repository")
@flag("--format", "string", "json, or a template such as {{.ID}}")
@flag("--node", "string", "Node that opens the repository (default: that of the volume)")
@_REPOSITORY
@click.argument("name", metavar="VOLUME", default="")
def list_snapshots(name: str, format: str | None, node: str | None, repository: str | None) -> None:  # noqa: A002
    """List snapshots, oldest first."""
    client = connect()
    query = {"volume": full_name(name), "repository": repository or "", "node": resolve(client, node or "")}
    shown = [
        Column("ID", "SNAPSHOT", lambda item: item["ID"][:SHORT_ID_CHARACTERS]),
        Column("Volume", "VOLUME", lambda item: item["Volume"]),
        Column("Kind", "KIND", lambda item: item["Kind"]),
        Column("Task", "TASK", _task_of),
        Column("Time", "TIME (UTC)", lambda item: moment_text(parse_time_ns(item["Time"])).removesuffix(" UTC")),
        Column("Age", "AGE", lambda item: ago(item["Time"])),
    ]
    snapshots = client.get("/shoal/snapshots", query)
    if format not in (None, "", "table") or any(item.get("OtherSwarm") for item in snapshots):
        shown.append(Column("OtherSwarm", "OTHER SWARM", lambda item: item.get("OtherSwarm", "")))
    if format not in (None, "", "table") or any(item.get("Pool") for item in snapshots):
        shown.append(Column("Pool", "IN A POOL", lambda item: item.get("Pool", "")))
    print_list(shown, snapshots, format)


@command("restore", "[OPTIONS] VOLUME", "Replace a volume with a backup, or bring one file or folder back")
@flag("--detach", text="Don't wait for the end", short="-d")
@DRY_RUN
@flag("--node", "string", "Node that gets the volume (default: the one that has it)")
@flag("--path", "string", "Bring back only this file or folder of the volume, and restart nothing")
@_REPOSITORY
@flag("--snapshot", "string", "Id of the snapshot (default: the newest)")
@flag("--to", "string", "Restore into a volume of this name instead")
@click.argument("name", metavar="VOLUME")
def restore(name: str, detach: bool | None, dry_run: bool | None, path: str | None, **given: str | None) -> None:
    """Restore a volume."""
    client = connect()
    body = {field.capitalize(): value or "" for field, value in given.items()}
    if path is not None:
        if detach or dry_run or body.pop("To"):
            raise InvalidArgument("--path can't be used with --detach, --dry-run or --to: leave one out")
        _restore_path(client, name, {**body, "Path": path, "Node": resolve(client, body["Node"])})
        return
    body["To"] = full_name(body["To"])
    body["Node"] = resolve(client, body["Node"])
    if dry_run:
        print_dry_run(client, volume_path(name, "plans/restore"), {key.lower(): text for key, text in body.items()})
        return
    with going_on_if_interrupted("restore", cancelled_by=body["To"] or name):
        begun = client.post(volume_path(name, "restore"), body)
        print_warnings(begun)
        if detach:
            click.echo(name)
            return
        move = follow_move(client, begun["ID"])
    for volume, snapshot_id in move["Snapshots"].items():
        click.echo(f"Restored {volume} on {move['Target']} from snapshot {snapshot_id[:SHORT_ID_CHARACTERS]}.")
    print_replaced(move)


def _restore_path(client: Client, name: str, body: dict[str, str]) -> None:
    with going_on_if_interrupted("restore"):
        restored = client.post_and_wait(volume_path(name, "restore-path"), body)
    what, snapshot = f"{restored['Path']} in {name}", restored["Snapshot"][:SHORT_ID_CHARACTERS]
    if not restored["Count"]:
        click.echo(f"Nothing has changed: {what} has all that snapshot {snapshot} has.")
        return
    click.echo(f"Restored {what} on {restored['Node']} from snapshot {snapshot}.")
    if restored["KeptIn"]:
        click.echo(f"The files that it has replaced stay there in {restored['KeptIn']} until you remove them.")


def _task_of(snapshot: dict[str, Any]) -> str:
    place = snapshot.get("Node") or snapshot["Slot"]
    return f"{snapshot['Service']}.{place}" if place else ""
