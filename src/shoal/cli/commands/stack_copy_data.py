"""`shoal stack copy-data`: gives a stack the data of another."""

from __future__ import annotations

import contextlib
import shlex
import sys
import time
from collections.abc import Sequence
from typing import Any
from urllib.parse import quote

import click
import msgspec

from shoal.cli.deployments.effects.consent import Consent, has_person
from shoal.cli.dry_runs import DRY_RUN, accepting
from shoal.cli.effects import accept_flags, print_effects
from shoal.cli.grammar import command, flag
from shoal.cli.screen import say
from shoal.cli.services.converge import POLL_SECONDS, NotConverged, ServiceWatch
from shoal.cli.session import connect, fail_with
from shoal.cli.volumes.progress import Display, answers, is_over, volume_path
from shoal.client.connection import Client, RemoteError
from shoal.core.effects.harm import harmful
from shoal.core.effects.keys import key_of
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.json_types import Json
from shoal.model.stacks.effects import Effect
from shoal.model.volumes.moves import Phase

NOT_COPIED = "nothing was copied"


@command("copy-data", "[OPTIONS] FROM TO", "Give a stack the data of another, from one moment")
@accepting("the replacement of the data of TO, unless that has backups")
@DRY_RUN
@flag("--node", "string", "Node for the data that TO doesn't have yet (default: that of the original)")
@click.argument("source", metavar="FROM")
@click.argument("target", metavar="TO")
def copy_data(source: str, target: str, **given: Any) -> None:
    """Ctrl-C cancels it while that is possible. If this command is killed, the swarm goes on with it."""
    if not source or not target or "/" in target:
        raise InvalidArgument("name the stack that has the data, and then the one that gets it")
    client, path = connect(), f"/shoal/stacks/{quote(target, safe='')}/data-copies"
    request = {"Source": source, "Node": given["node"] or ""}
    plan = client.post(path, request | {"IsDryRun": True})
    effects = msgspec.convert(plan["Effects"], list[Effect])
    for each in plan["Copies"]:
        say(f"{each['Name']}: gets the data of {each['Source']}, on {each['Node']}")
    for name in plan["RepeatedSteps"]:
        say(f"{name}: runs again afterwards")
    if given["dry_run"]:
        Consent({"accept_losses": True}, is_dry_run=True).obtain(effects, "", NOT_COPIED)
        return
    if plan["IsProtected"]:
        _confirm_protected(effects, target, given["accept"] or ())
    else:
        Consent(given).obtain(effects, f"Replace the data of {target}?", NOT_COPIED)
    # a step that fails anyway mustn't stop the job that is about to deploy its fix
    sound_steps = [name for name in plan["RepeatedSteps"] if _has_completed(client, name)]
    begun = client.post(path, request | {"Accepted": list(map(key_of, harmful(effects)))})
    paths = [f"{path}/{move_id}" for move_id in begun["MoveIDs"]]
    try:
        moves = [_follow(client, each) for each in paths]
    except KeyboardInterrupt:
        if not _cancel(client, paths):
            click.echo(f"\nThe copy can't be cancelled, and goes on: {target} gets the data of {source}.", err=True)
            raise
        moves = [_follow(client, each) for each in paths]
    _print_outcome(moves, source, target, has_replaced=bool(harmful(effects)), is_kept_once=not plan["IsProtected"])
    errors = {name: error for name in begun["RepeatedSteps"] if (error := _await_step(client, name))}
    for name in sorted(errors.keys() - sound_steps):
        click.echo(f"warning: {errors.pop(name)}", err=True)
    fail_with(list(errors.values()))


def _confirm_protected(effects: Sequence[Effect], target: str, keys: Sequence[str]) -> None:
    """Whoever has swapped the names would also say yes to a question, and has --accept-losses in a script."""
    print_effects(effects, is_decided=False)
    harms = harmful(effects)
    if all(key_of(each) in keys for each in harms):
        return
    if not has_person():
        raise InvalidArgument(f"{NOT_COPIED}: --accept-losses isn't enough; to replace it, add {accept_flags(harms)}")
    click.echo("To go on, type the name of the stack that loses its data: ", nl=False, err=True)
    if sys.stdin.readline().strip() != target:
        raise InvalidArgument(NOT_COPIED)


def _follow(client: Client, path: str) -> Json:
    """Return a move once it has failed, or its tasks run or can't."""
    display = Display()
    try:
        for move in answers(client, path):
            display.show_move(move)
            has_failed = move["Phase"] == "failed" and (move["Tidy"] or move["SpareDown"])
            if has_failed or move["StartError"] or is_over(move):
                return dict(move)
    finally:
        display.clear()
    raise ShoalError("the manager has stopped answering")


def _cancel(client: Client, paths: Sequence[str]) -> bool:
    """Whoever sees that the names are swapped presses Ctrl-C. Only an administrator may cancel a move."""
    with contextlib.suppress(RemoteError):
        moves = [client.get(each) for each in paths]
        # once the first of several has filled all copies, the others wouldn't fail with it
        early = (Phase.CHECKING, Phase.COPYING, *((Phase.STOPPING,) if len(moves) == 1 else ()))
        if moves[0]["Phase"] in early:
            client.post(volume_path(moves[0]["Volumes"][0], "cancel"))
            return True
    return False


def _current_tasks(client: Client, service: str) -> list[Json]:
    return list(client.get("/tasks", {"filters": {"service": [service], "_up-to-date": ["true"]}}))


def _has_completed(client: Client, name: str) -> bool:
    return any(task["Status"]["State"] == "complete" for task in _current_tasks(client, name))


def _await_step(client: Client, name: str) -> str:
    """Wait for a service that runs once, such as a migration, and return why it has failed on the copy."""
    say(f"Waiting for {name} to run on the copy.")
    specs = (each["Spec"] for each in client.get("/services"))
    stopped = [spec["Name"] for spec in specs if spec["Mode"].get("Replicated", {}).get("Replicas") == 0]
    watch = ServiceWatch(client, client.get(f"/services/{name}")["ID"], is_rollback=False, failed_services=stopped)
    watch.must_complete = True
    try:
        while not watch.is_over(
            client.get(f"/services/{name}"), _current_tasks(client, name), client.get("/nodes"), time.monotonic()
        ):
            time.sleep(POLL_SECONDS)
    except NotConverged as error:
        if all(task["Status"]["State"] == "pending" for task in _current_tasks(client, name)):
            say(f"{name} runs later: {error.message}")
            return ""
        return f"{name} has not completed on the copy: {error.message}; see `shoal service logs {name}`"
    return ""


def _print_outcome(moves: Sequence[Json], source: str, target: str, *, has_replaced: bool, is_kept_once: bool) -> None:
    done = [name for move in moves if move["Phase"] == "done" for name in move["Volumes"]]
    errors = [
        f"{', '.join(move['Volumes'])} got no copy, and {'is' if len(move['Volumes']) == 1 else 'are'} unchanged: "
        f"{move['Error']}"
        for move in moves
        if move["Phase"] == "failed"
    ]
    if done:
        say(f"Only {', '.join(done)} got the data of {source}." if errors else f"{target} has the data of {source}.")
    if has_replaced and (volumes := [name for name in done if not name.startswith("/")]):
        say(f"The replaced data is kept; `shoal volume rm --replaced {shlex.join(volumes)}` removes it.")
    if has_replaced and any(name.startswith("/") for name in done):
        say("A replaced folder stays beside the new one as NAME.old-TIME.")
    if has_replaced and done and is_kept_once:
        say(f"If an earlier copy had brought that data, the next copy to {target} deletes it.")
    fail_with([*errors, *(move["StartError"] for move in moves if move["Phase"] == "done" and move["StartError"])])
