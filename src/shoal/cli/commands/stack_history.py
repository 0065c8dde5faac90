"""`shoal stack history` and `rollback`."""

from __future__ import annotations

from typing import Any

import click

from shoal.cli.grammar import command, flag
from shoal.cli.project_names import stack_name
from shoal.cli.screen import terminal_width
from shoal.cli.services.findings import time_text
from shoal.cli.session import Column, connect, needs_current_version, print_list
from shoal.cli.stacks.waiting import StackWait
from shoal.client.author import author
from shoal.language.values import parse_positive_duration, parse_uint
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line

_MARKS = {"created": "+", "updated": "~", "restored": "~", "removed": "-"}


@command("history", "[OPTIONS] [STACK]", "List the last deployments of a stack")
@flag("--format", "string", "json, or a template such as {{.Number}}")
@click.argument("name", metavar="STACK", required=False)
def history(name: str | None, format: str | None) -> None:  # noqa: A002
    """List deployments, newest first."""
    name = stack_name(name)

    def changes(row: Json) -> str:
        return " ".join(_MARKS[what] + each.removeprefix(f"{name}_") for each, what in row["Services"].items())

    columns = [
        Column("Number", "NUMBER", lambda row: row["Number"]),
        Column("CreatedAt", "CREATED", lambda row: time_text(row["CreatedAt"])),
        Column("Author", "AUTHOR", lambda row: row["Author"]),
        Column("Changes", "CHANGES", changes),
        Column("Note", "NOTE", lambda row: row["Note"]),
        # Shoal 0.5 sends none of these
        Column("Outcome", "OUTCOME", lambda row: row.get("Outcome", "")),
        Column("Commit", "COMMIT", lambda row: row.get("Commit", "")[:7] + "+uncommitted" * row.get("Uncommitted", 0)),
        Column("Reason", "REASON", lambda row: printable_line(row.get("Reason", "")).removeprefix(f"{name}_")),
    ]
    with needs_current_version():
        rows = connect().get(f"/shoal/stacks/{name}/deployments")
    # a terminal would cut a reason short
    has_reasons_below = format is None and terminal_width() is not None
    print_list(columns[:-1] if has_reasons_below else columns, rows, format)
    for row in (each for each in rows if has_reasons_below and each.get("Reason")):
        click.echo(f"Deployment {row['Number']}: {printable_line(row['Reason'])}")


@command("rollback", "[OPTIONS] [STACK]", "Return to the last deployment that was live")
@flag("--detach", text="Don't wait for the services to converge", short="-d")
@flag("--dry-run", text="Show what would change, and change nothing")
@flag("--quiet", text="Show no progress while waiting", short="-q")
@flag("--timeout", "duration", "How long to wait for the services", parse=parse_positive_duration, default="10m")
@flag("--to", "uint", "Undo all deployments after this one, see `history`", parse=parse_uint)
@click.argument("name", metavar="STACK", required=False)
def rollback(name: str | None, **given: Any) -> None:
    """Roll back, and wait for the restored services."""
    name = stack_name(name)
    client, query = connect(), {"to": given["to"], "dryRun": given["dry_run"], "author": author()}
    with needs_current_version():
        plan = client.post(f"/shoal/stacks/{name}/rollback", query=query)
    click.echo(f"{'Would roll' if given['dry_run'] else 'Rolling'} back {name} to deployment {plan['To']}")
    for step in plan["Services"]:
        click.echo(f"{_MARKS.get(step['Outcome'], ' ')} service {step['Name']} is {step['Outcome']}")
        for warning in step.get("Warnings", ()):
            click.echo(f"! {step['Name']}: {warning}")
        if step.get("IsTrial"):
            click.echo(f"! {step['Name']}: that release has never passed, so it gets a trial first")
    if all(step["Outcome"] in ("kept", "already gone") for step in plan["Services"]):
        click.echo(f"No service changes. To go further back, use --to with a number from `shoal stack history {name}`.")
    rolled_back = [step["Name"] for step in plan["Services"] if not step.get("IsTrial")]
    written = {step["Name"]: step["ID"] for step in plan["Services"] if step.get("StartsTasks")}
    if written and not given["detach"] and not given["dry_run"]:
        StackWait(client, name, written, {}, rolled_back=rolled_back).run(given["timeout"], quiet=bool(given["quiet"]))
