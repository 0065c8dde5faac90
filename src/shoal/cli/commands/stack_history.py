"""`shoal stack history` and `rollback`."""

from __future__ import annotations

from typing import Any

import click

from shoal.cli.deployments.rollback import MARKS, roll_back_stack
from shoal.cli.dry_runs import accepting
from shoal.cli.grammar import command, flag
from shoal.cli.project_names import stack_name
from shoal.cli.screen import terminal_width
from shoal.cli.services.findings import time_text
from shoal.cli.session import Column, connect, print_list
from shoal.cli.stacks.history_table import history_lines
from shoal.language.values import parse_positive_duration, parse_uint
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line

# without a terminal
LOG_COLUMNS = 120


@command("history", "[OPTIONS] [STACK]", "List the last deployments of a stack")
@flag("--format", "string", "json, or a template such as {{.Number}}")
@click.argument("name", metavar="STACK", required=False)
def history(name: str | None, format: str | None) -> None:  # noqa: A002
    """List deployments, newest first."""
    name = stack_name(name)

    def changes(row: Json) -> str:
        return " ".join(MARKS[what] + each.removeprefix(f"{name}_") for each, what in row["Services"].items())

    columns = [
        Column("Number", "NUMBER", lambda row: row["Number"]),
        Column("CreatedAt", "CREATED", lambda row: time_text(row["CreatedAt"])),
        Column("Author", "AUTHOR", lambda row: row["Author"]),
        Column("Changes", "CHANGES", changes),
        Column("Note", "NOTE", lambda row: row["Note"]),
        Column("Outcome", "OUTCOME", lambda row: row["Outcome"]),
        Column("Commit", "COMMIT", lambda row: row["Commit"][:7] + "+uncommitted" * row["Uncommitted"]),
        Column("Reason", "REASON", lambda row: printable_line(row["Reason"]).removeprefix(f"{name}_")),
        Column("Effects", "EFFECTS", _effects_text),
        Column("Obstacle", "OBSTACLE", _obstacle_text),
    ]
    rows = connect().get(f"/shoal/stacks/{name}/deployments")
    if format is not None:
        print_list(columns, rows, format)
        return
    for line in history_lines(columns, rows, terminal_width() or LOG_COLUMNS):
        click.echo(line)


def _obstacle_text(row: Json) -> str:
    return "; ".join(f"{name} can't start: {reason}" for name, reason in row.get("LostImages", {}).items())


def _effects_text(row: Json) -> str:
    of_undo = ["Its undo:", *row["UndoEffects"]] if row.get("UndoEffects") else []
    return printable_line(" ".join((*row.get("Effects", ()), *of_undo)))


@command("rollback", "[OPTIONS] [STACK]", "Return to the last deployment that was live")
@accepting("all harmful effects")
@flag("--detach", text="Don't wait for the services to converge", short="-d")
@flag("--dry-run", text="Show what would change, and change nothing")
@flag("--leave-out", "list", "Leave this service or secret as it is", many=True)
@flag("--quiet", text="Show no progress while waiting", short="-q")
@flag("--timeout", "duration", "How long to wait for the services", parse=parse_positive_duration, default="10m")
@flag("--to", "uint", "Undo all deployments after this one, see `history`", parse=parse_uint)
@click.argument("name", metavar="STACK", required=False)
def rollback(name: str | None, **given: Any) -> None:
    """Roll back, and print the leader's verdict."""
    roll_back_stack(given, stack_name(name))
