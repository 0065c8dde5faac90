"""`shoal token` and `shoal audit`."""

from __future__ import annotations

import base64
import re
import sys
import time
from typing import Any

import click

from shoal.cli.docker_contexts import pack_context
from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.moments import SINCE_HELP, moment_ns
from shoal.cli.session import Column, connect, for_each, print_list
from shoal.client.dialing import TLS_PORT
from shoal.errors import InvalidArgument
from shoal.language.values import parse_positive_duration
from shoal.lib.addresses import join_address
from shoal.lib.units import format_time_seconds, parse_time_ns

_HERE = "shoal.cli.commands.token"

token = LazyGroup(
    "token",
    lazy={
        "create": (f"{_HERE}:create", "Create a token, and write it as a context for docker"),
        "ls": (f"{_HERE}:list_tokens", "List tokens"),
        "rm": (f"{_HERE}:remove", "Revoke tokens, and close their connections"),
    },
    help="Manage tokens, which limit a client to a role and to stacks",
)


def _days_or_duration(text: str) -> int:
    return parse_positive_duration(re.sub(r"^([0-9]{1,5})d$", lambda days: f"{24 * int(days[1])}h", text))


@command("create", "[OPTIONS] NAME", "Create a token, and write it as a context for docker")
@flag(
    "--allow",
    "list",
    "Access to hosts: bind:PATH, capability:NAME, label:NAME, field:NAME or remove:volumes",
    many=True,
)
@flag("--base64", text="Write one line for the variable SHOAL_TOKEN")
@flag("--endpoint", "list", "Name or address by which its user reaches a manager (default: all managers)", many=True)
@flag("--expires", "duration", "How long it is valid", parse=_days_or_duration, default="90d")
@flag("--host", "list", "Host name that its routes may have; * stands for anything", many=True)
@flag("--port", "list", "Port that it may publish; 0 for those that the swarm chooses", many=True)
@flag("--role", "string", "view, read, deploy or admin")
@flag("--stack", "list", "Stack that it is limited to; * stands for anything", many=True)
@flag(
    "--use", "list", "KIND:NAME of a foreign network, secret, config, volume, service, image or repository", many=True
)
@click.argument("name")
def create(name: str, **given: Any) -> None:
    if sys.stdout.isatty() and not given["base64"]:
        raise InvalidArgument(f"a token is an archive: redirect it, as in `> {name}.context`, or use --base64")
    client = connect()
    grants = [*(f"{kind}:{each}" for kind in ("host", "port") for each in given[kind]), *given["use"], *given["allow"]]
    body = {
        "Name": name,
        "Role": given["role"],
        "Stacks": given["stack"],
        "Grants": grants,
        "Lifetime": given["expires"],
    }
    first, *others = ",".join(given["endpoint"]).split(",")
    made = client.post("/shoal/tokens", {**body, "Endpoint": first, "OtherEndpoints": others})
    hosts = (made["Endpoint"], *made.get("OtherEndpoints", ()))
    address = ",".join(f"tcp://{join_address(host, made['Port'] or TLS_PORT)}" for host in hosts)
    archive = pack_context(name, address, (made["Authority"], made["Certificate"], made["Key"]))
    sys.stdout.buffer.write(base64.b64encode(archive) + b"\n" if given["base64"] else archive)
    closed = "" if made["Port"] else f" The port is closed: open it with `shoal swarm update --api-port {TLS_PORT}`."
    click.echo(f"Token {name} connects to {address}.{closed}", err=True)


def _column(key: str, heading: str) -> Column:
    return Column(key, heading, lambda item: ", ".join(item[key]) if isinstance(item[key], list) else item[key] or "")


def _time_column(key: str, heading: str) -> Column:
    return Column(key, heading, lambda item: format_time_seconds(parse_time_ns(item[key])) if item[key] else "")


@command("ls", "[OPTIONS]", "List tokens")
@flag("--format", "string", "json, or a Go template")
def list_tokens(format: str | None) -> None:  # noqa: A002
    columns = [_column(key, key.upper()) for key in ("Name", "Role", "Stacks", "Grants")]
    columns += [_time_column("Expires", "EXPIRES"), _time_column("LastAction", "LAST ACTION")]
    print_list(columns, connect().get("/shoal/tokens"), format)


@command("rm", "TOKEN [TOKEN...]", "Revoke tokens, and close their connections")
@click.argument("names", nargs=-1, required=True, metavar="TOKEN")
def remove(names: tuple[str, ...]) -> None:
    for_each(names, lambda name: connect().delete(f"/shoal/tokens/{name}"))


@command("audit", "[OPTIONS]", "Show who changed what, ran a command in a task, or was refused")
@flag("--format", "string", "json, or a Go template")
@flag("--since", "string", SINCE_HELP)
@flag("--stack", "string", "Only about this stack")
@flag("--token", "string", "Only by this token")
def audit(**given: Any) -> None:
    since_ns = moment_ns("--since", given["since"], time.time_ns()) if given["since"] else 0
    entries = [
        each
        for each in connect().get("/shoal/audit")
        if given["stack"] in (None, each["Stack"])
        and (not given["token"] or each["Actor"].startswith(f"token:{given['token']}@"))
        and parse_time_ns(each["Time"]) >= since_ns
    ]
    columns = [_column(key, key.upper()) for key in ("Actor", "Action", "Subject", "Fields")]
    columns.append(Column("Count", "COUNT", lambda item: str(item["Count"])))
    columns.append(Column("By", "BY", lambda item: item.get("By", "")))
    print_list([_time_column("Time", "TIME"), *columns], entries, given["format"])
