"""`shoal route logs`: the requests that the nodes' gateways have logged."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from typing import Any

import click

from shoal.cli.grammar import command, flag
from shoal.cli.moments import SINCE_HELP, moment_text
from shoal.cli.session import connect
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.texts import counted
from shoal.lib.json_types import Json


@command("logs", "[OPTIONS] [ADDRESS|SERVICE]", "Show the failed, slow and logged requests of all nodes")
@flag("--failed", text="Only those that got a 5xx status or no answer")
@flag("--format", "string", "json")
@flag("--since", "string", SINCE_HELP)
@flag("--tail", "string", "Number of lines to show from the end (default 1000)", short="-n")
@click.argument("address", required=False)
def logs(**given: Any) -> None:
    if given["format"] not in (None, "json"):
        raise InvalidArgument(f'--format "{given["format"]}" is not supported: use json')
    since = moment_text("--since", given["since"], time.time_ns()) if given["since"] else None
    query = {"since": since, "failed": given["failed"], "tail": given["tail"], "address": given["address"]}
    if (log := connect().find("/shoal/routes/logs", query)) is None:
        raise ShoalError("this manager's version can't read the logs of routes: upgrade it")
    if given["format"]:
        click.echo(json.dumps(log, indent=4))
    else:
        click.echo(log_text(log, "failed" if given["failed"] else "logged"))
    if not log.get("HasRoute", True):
        click.echo(f"warning: no route or service is called {given['address']}; see `shoal route ls`", err=True)
    if log["Missing"]:
        click.echo(f"warning: the requests of these nodes are missing: {', '.join(log['Missing'])}", err=True)


def log_text(log: Json, adjective: str) -> str:
    lines = (*map(_request_line, log["Requests"]), *_summary(log, adjective))
    # visitors choose their paths, so only ASCII reaches the terminal
    return "\n".join(line.encode("unicode_escape").decode() for line in lines)


def _request_line(request: Json) -> str:
    parts = (
        *(request[key] for key in ("Time", "Node", "Client", "Status")),
        "{Method} {Host}{Path}  {Milliseconds} ms".format_map(request),
        request["Task"] or request["Service"],
        request["Cause"],
        request["Count"] > 1 and f"(and {request['Count'] - 1} more)",
    )
    return "  ".join(str(part) for part in parts if part)


def _summary(log: Json, adjective: str) -> Iterator[str]:
    text = counted(log["Total"], f"{adjective} request")
    if log["Clients"]:
        text += f" of {counted(log['Clients'], 'logged client')}"
    is_cut = sum(each["Count"] for each in log["Requests"]) < log["Total"]
    yield f"{text}; --tail shows more of them." if is_cut else f"{text}."
    for key in ("Paths", "Tasks"):
        if log[key]:
            yield f"{key}: {', '.join(f'{name} ({count})' for name, count in log[key].items())}"
