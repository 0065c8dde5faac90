"""The flag `--dry-run` of the commands that are no deployment, and its output. The dashboard's questions show it."""

from __future__ import annotations

from collections.abc import Iterable

import click

from shoal.cli.grammar import flag
from shoal.client.connection import Client, Query
from shoal.lib.safe_text import printable_line

DRY_RUN = flag("--dry-run", text="Show what would happen, and change nothing")


def print_lines(lines: Iterable[str]) -> None:
    for line in dict.fromkeys(lines):
        click.echo(printable_line(line))


def print_dry_run(client: Client, path: str, query: Query | None = None) -> None:
    """Print a dry run that the manager words."""
    print_lines(client.get(path, query)["Lines"])
