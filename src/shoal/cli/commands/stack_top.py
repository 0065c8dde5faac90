"""`shoal stack top`: what the services of a stack use, and which paths of its routes take the time."""

from __future__ import annotations

import contextlib
import json
import shutil
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any

import click

from shoal.cli.grammar import command, flag
from shoal.cli.moments import moment_text
from shoal.cli.project_names import stack_name
from shoal.cli.screen import overwriting, redraws, terminal_width
from shoal.cli.session import connect
from shoal.cli.stacks.top_tables import missing_text, top_lines
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.texts import fit_to_width
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line

REFRESH_SECONDS = 2.0
# of a table that isn't redrawn; JSON has all
MAX_PRINTED_PATHS = 30


@command("top", "[OPTIONS] [STACK]", "Show what services use, and which paths are slow")
@flag("--all", text="Show all services of the swarm", short="-a")
@flag("--format", "string", "json")
@flag("--no-stream", text="On a terminal, print the tables once")
@flag(
    "--since", "string", "Count requests and restarts since a time (22:00) or a duration ago (default 1h, at most 7d)"
)
@click.argument("name", metavar="STACK", required=False)
def top(name: str | None, **given: Any) -> None:
    if given["format"] not in (None, "json"):
        raise InvalidArgument(f'--format "{given["format"]}" is not supported: use json')
    if given["all"] and name is not None:
        raise InvalidArgument("name a stack or give --all, not both")
    stack = None if given["all"] else stack_name(name)
    client = connect()

    def read() -> Json:
        since = moment_text("--since", given["since"], time.time_ns()) if given["since"] else None
        found: Json = client.get("/shoal/top", {"stack": stack, "since": since})
        return found

    if redraws() and not given["format"] and not given["no_stream"]:
        with contextlib.suppress(KeyboardInterrupt):
            _follow(read, stack)
        return
    found = read()
    if given["format"]:
        click.echo(json.dumps(found, indent=4))
    else:
        click.echo("\n".join(top_lines(found, stack, terminal_width(), MAX_PRINTED_PATHS)))
    if found["Missing"]:
        click.echo(f"warning: {missing_text(found)}", err=True)


def _follow(read: Callable[[], Json], stack: str | None) -> None:
    shown_count = 0
    for found, trouble in _readings(read):
        width, height = shutil.get_terminal_size()
        warnings = [f"warning: {each}" for each in (trouble, found["Missing"] and missing_text(found)) if each]
        room = height - 1 - len(warnings)
        # two headings, the gap, the line above the paths, and that about the further ones
        path_count = max(room - len(found["Services"]) - 5, room // 2)
        lines = top_lines(found, stack, width, path_count, max_services=max(room - path_count - 5, 1))
        lines = [fit_to_width(printable_line(each), width) for each in (*warnings, *lines)][: height - 1]
        sys.stdout.buffer.write(overwriting(shown_count, lines).encode())
        sys.stdout.buffer.flush()
        shown_count = len(lines)


def _readings(read: Callable[[], Json]) -> Iterator[tuple[Json, str]]:
    """Yield the last figures, and why they are old. People watch them just when managers are in trouble."""
    found, trouble = read(), ""
    while True:
        yield found, trouble
        time.sleep(REFRESH_SECONDS)
        try:
            found, trouble = read(), ""
        except ShoalError as error:
            trouble = f"these figures are old: {error.message}"
