"""The steps of `shoal rollback`.

It needs no files: one request has the leader choose the target and write the earlier specs. The answer has a step for
each service. A step with a `Remedy` is one that was left out, such as the downgrade of a database.
"""

from __future__ import annotations

import time

import click

from shoal.cli.deployments import wording
from shoal.cli.deployments.board import Board, say
from shoal.cli.deployments.following import follow
from shoal.cli.deployments.remarks import print_warnings
from shoal.cli.deployments.waiting import print_left_waiting
from shoal.cli.session import connect, needs_current_version
from shoal.client.author import author
from shoal.client.connection import Client
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line

MARKS = {"created": "+", "updated": "~", "restored": "~", "removed": "-"}


def roll_back_stack(given: Json, stack: str) -> None:
    """Exit with 1 if a server or a scheduled job keeps a later release, or if the earlier one doesn't work."""
    client, began_at = connect(), time.monotonic()
    query = {"to": given["to"], "dryRun": given["dry_run"], "author": author()}
    with needs_current_version():
        plan = client.post(f"/shoal/stacks/{stack}/rollback", query=query)
    _print_plan(stack, plan, is_dry_run=bool(given["dry_run"]))
    is_complete = not any(step.get("Remedy") for step in plan["Services"])
    if not given["detach"] and not given["dry_run"]:
        try:
            is_complete &= _wait(client, stack, plan, given, began_at)
        except KeyboardInterrupt:
            print_left_waiting(stack)
    if not is_complete:
        raise SystemExit(1)


def _print_plan(stack: str, plan: Json, *, is_dry_run: bool) -> None:
    click.echo(f"{'Would roll' if is_dry_run else 'Rolling'} back {stack} to deployment {plan['To']}")
    for step in plan["Services"]:
        click.echo(f"{MARKS.get(step['Outcome'], ' ')} service {step['Name']} is {step['Outcome']}")
        for warning in step.get("Warnings", ()):
            click.echo(f"! {step['Name']}: {printable_line(warning)}")
        if step.get("Remedy"):
            click.echo(f"! {step['Name']}: `{step['Remedy']}` returns it too")
        if step.get("IsTrial"):
            click.echo(f"! {step['Name']}: that release has never passed, so it gets a trial first")
    if plan.get("IsOfHotfixes"):
        say("The newest changes were made by hand, so only those are undone. To go further back, roll back again.")
    elif not _changes_services(plan) and not any(step.get("Remedy") for step in plan["Services"]):
        say(f"No service changes. To go further back, use --to with a number from `shoal stack history {stack}`.")


def _changes_services(plan: Json) -> bool:
    return any(step["Outcome"] not in ("kept", "already gone") for step in plan["Services"])


def _wait(client: Client, stack: str, plan: Json, given: Json, began_at: float) -> bool:
    """Print the verdict, and return whether the stack works."""
    quiet = bool(given["quiet"])
    number = plan["Number"] if "Number" in plan else _newest_with_verdict(client, stack)
    if not number:
        from shoal.cli.deployments.earlier_managers import wait_for_rollback

        wait_for_rollback(client, stack, plan, given["timeout"], quiet=quiet)
        return True
    names = [step["Name"].removeprefix(f"{stack}_") for step in plan["Services"]]
    is_recorded = plan.get("IsRecorded", _changes_services(plan))
    board = Board(names, quiet=quiet or not is_recorded)
    deployment = follow(client, stack, number, board, given["timeout"], prints_log=is_recorded)
    if is_recorded:
        print_warnings(stack, deployment)
    if quiet and deployment["Outcome"] == "failed":
        say(deployment["Reason"])
    say(wording.rollback_verdict(stack, deployment, round(time.monotonic() - began_at), plan))
    has_returned = deployment["Outcome"] == "live" or (deployment["Phase"] == "undone" and not is_recorded)
    return has_returned and not deployment["Down"]


def _newest_with_verdict(client: Client, stack: str) -> int:
    """A manager of Shoal 0.6 judges a rollback, but doesn't tell its number. Earlier ones judge none."""
    newest = client.get(f"/shoal/stacks/{stack}/deployments")[0]
    return int(newest["Number"]) if "Outcome" in newest else 0
