"""`shoal events`: shows events as they happen, and recent ones."""

from __future__ import annotations

import time

import click

from shoal.cli.grammar import command, flag
from shoal.cli.moments import SINCE_HELP, moment_text
from shoal.cli.session import connect, filter_query
from shoal.client.streams import read_objects
from shoal.language.templates import parse_template
from shoal.lib.json_types import ReadOnlyJson
from shoal.lib.units import format_time


@command("events", "[OPTIONS]", "Show events as they happen")
@flag("--filter", "filter", "Filter the events", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Action}}")
@flag("--since", "string", SINCE_HELP)
@flag("--until", "string", "Stop at a time or a duration ago")
def events(filter: tuple[str, ...], format: str | None, since: str | None, until: str | None) -> None:  # noqa: A002
    """Show events."""
    now_ns = time.time_ns()
    query = {
        **filter_query(filter),
        **({"since": moment_text("--since", since, now_ns)} if since else {}),
        **({"until": moment_text("--until", until, now_ns)} if until else {}),
    }
    render = parse_template(format) if format else _line
    with connect().stream("GET", "/events", query) as response:
        for event in read_objects(response):
            click.echo(render(event))


def _line(event: ReadOnlyJson) -> str:
    actor = event["Actor"]
    attributes = ", ".join(f"{key}={value}" for key, value in sorted((actor.get("Attributes") or {}).items()))
    suffix = f" ({attributes})" if attributes else ""
    return f"{format_time(event['timeNano'])} {event['Type']} {event['Action']} {actor['ID']}{suffix}"
