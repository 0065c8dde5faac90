"""`shoal route`: the names on which the swarm answers by HTTPS, and their certificates."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.session import Column, connect, print_list

_HERE = "shoal.cli.commands.route"

route = LazyGroup(
    "route",
    lazy={
        "authority": (f"{_HERE}:authority", "Print the root certificate that signs private names"),
        "ls": (f"{_HERE}:list_routes", "List routes with their tasks, certificates and errors"),
        "renew": (f"{_HERE}:renew", "Order the certificate of a host name now"),
    },
    help="Show the names that the swarm answers for by HTTPS",
)


def _tasks(item: Mapping[str, Any]) -> str:
    ports = ", ".join(sorted({str(task["Port"]) for task in item["Tasks"]}))
    return f"{len(item['Tasks'])} on port {ports}" if ports else "0"


def access_of(item: Mapping[str, Any]) -> str:
    limits = (["allow list"] if item["Allow"] is not None else []) + (["password"] if item["Authentication"] else [])
    return ", ".join(limits) or "public"


@command("ls", "[OPTIONS]", "List routes with their tasks, certificates and errors")
@flag("--format", "string", "json, or a template such as {{.Address}}")
@flag("--quiet", text="Show addresses only", short="-q")
def list_routes(format: str | None, quiet: bool | None) -> None:  # noqa: A002
    shown = [
        Column("Address", "ADDRESS", lambda item: str(item["Address"])),
        Column("Service", "SERVICE", lambda item: str(item["Service"])),
        Column("Tasks", "TASKS", _tasks),
        Column("Access", "ACCESS", access_of),
        Column("Certificate", "CERTIFICATE", lambda item: str(item["Certificate"]["Source"])),
        Column("Expires", "EXPIRES", lambda item: (item["Certificate"]["NotAfter"] or "none yet").partition("T")[0]),
        Column("Error", "ERROR", lambda item: "; ".join(item["Errors"])),
    ]
    print_list(shown, connect().get("/shoal/routes"), "{{.Address}}" if quiet else format)


@command("renew", "NAME", "Order the certificate of a host name now")
@click.argument("name")
def renew(name: str) -> None:
    connect().post("/shoal/routes/renew", None, {"name": name})
    click.echo(name)


@command("authority", "", "Print the root certificate that signs private names")
def authority() -> None:
    click.echo(connect().get("/shoal/routes/authority")["Certificate"], nl=False)
