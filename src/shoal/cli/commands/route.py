"""`shoal route`: the names on which the swarm answers by HTTPS, and their certificates."""

from __future__ import annotations

from collections.abc import Mapping
from operator import itemgetter
from typing import Any

import click

from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.session import Column, connect, print_list
from shoal.errors import ShoalError
from shoal.lib.json_types import Json

_HERE = "shoal.cli.commands.route"

route = LazyGroup(
    "route",
    lazy={
        "authority": (f"{_HERE}:authority", "Print the root certificate that signs private names"),
        "logs": ("shoal.cli.commands.route_logs:logs", "Show the failed, slow and logged requests of all nodes"),
        "ls": (f"{_HERE}:list_routes", "List routes with their tasks, certificates and errors"),
        "plan": (f"{_HERE}:plan", "Show what each of Traefik's routers would become, and who could reach it"),
        "renew": (f"{_HERE}:renew", "Order the certificate of a host name now"),
    },
    help="Show the names that the swarm answers for by HTTPS",
)


def _tasks(item: Mapping[str, Any]) -> str:
    ports = ", ".join(sorted({str(task["Port"]) for task in item["Tasks"]}))
    return f"{len(item['Tasks'])} on port {ports}" if ports else "0"


def access_of(item: Mapping[str, Any]) -> str:
    limits = (["allow list"] if item["Allow"] is not None else []) + (["password"] if item["Authentication"] else [])
    limits += [f"approved by {name}" for name in item.get("ForwardAuth", ())]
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
        Column("Options", "OPTIONS", lambda item: ", ".join(item.get("Options", ())), shown=False),
        Column("Error", "ERROR", lambda item: "; ".join(item["Errors"])),
    ]
    print_list(shown, connect().get("/shoal/routes"), "{{.Address}}" if quiet else format)


@command("plan", "[OPTIONS]", "Show what each of Traefik's routers would become, and who could reach it")
@flag("--format", "string", "json, or a template such as {{.Address}}")
def plan(format: str | None) -> None:  # noqa: A002
    """Uses only Docker's API, so it also works before a swarm is migrated."""
    import msgspec

    from shoal.core.routes.preview import preview_routers
    from shoal.core.routes.settings import settings_of
    from shoal.model.objects import Cluster
    from shoal.model.specs import ClusterSpec, ServiceSpec

    client = connect()
    cluster = Cluster(id="", spec=ClusterSpec(labels=client.get("/swarm")["Spec"].get("Labels") or {}))
    specs = [
        msgspec.convert(_labels_and_mode(spec), ServiceSpec)
        for spec in sorted((each["Spec"] for each in client.get("/services")), key=itemgetter("Name"))
    ]
    rows = list(preview_routers(specs, settings_of(cluster)))
    names = ("Service", "Router", "Address", "Access", "Note")
    items = [{name: getattr(row, name.lower()) for name in names} for row in rows]
    print_list([Column(name, name.upper(), itemgetter(name)) for name in names], items, format)
    if refused := sorted({row.service for row in rows if row.is_refused}):
        raise ShoalError(
            f"--traefik-labels would be refused because of {', '.join(refused)}: change those labels, "
            "or set shoal.https.traefik=false to give a service no route"
        )


def _labels_and_mode(spec: Json) -> Json:
    """Return what routes depend on. Docker's answer may have more than Shoal can read."""
    container = {"Labels": spec["TaskTemplate"].get("ContainerSpec", {}).get("Labels") or {}}
    own = {key: spec[key] for key in ("Name", "Labels", "Mode") if spec.get(key)}
    return own | {"TaskTemplate": {"ContainerSpec": container}}


@command("renew", "NAME", "Order the certificate of a host name now")
@click.argument("name")
def renew(name: str) -> None:
    connect().post("/shoal/routes/renew", None, {"name": name})
    click.echo(name)


@command("authority", "", "Print the root certificate that signs private names")
def authority() -> None:
    click.echo(connect().get("/shoal/routes/authority")["Certificate"], nl=False)
