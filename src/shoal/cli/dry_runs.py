"""The flags `--dry-run` and `--accept`, and the dry runs that are no deployment. The dashboard's questions use them."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

import click

from shoal.cli.grammar import flag, flags
from shoal.client.connection import Client, Query
from shoal.lib.safe_text import printable_line

DRY_RUN = flag("--dry-run", text="Show what would happen, and change nothing")


def print_lines(lines: Iterable[str]) -> None:
    for line in dict.fromkeys(lines):
        click.echo(printable_line(line))


def print_dry_run(client: Client, path: str, query: Query | None = None) -> None:
    """Print a dry run that the manager words."""
    print_lines(client.get(path, query)["Lines"])


def accepting(what: str) -> Callable[[Any], Any]:
    """Return the flags of a command that a harmful effect stops."""
    return flags(
        flag("--accept", "list", "Say yes to the one harmful effect with this key", many=True),
        flag("--accept-losses", text=f"Say yes to {what}"),
    )
