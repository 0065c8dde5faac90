"""`shoal service`."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any

import click

from shoal.cli.dry_runs import DRY_RUN, accepting
from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.project_names import service_argument
from shoal.cli.screen import share_colour
from shoal.cli.services.tasks_table import arrange, columns, ports_text
from shoal.cli.session import (
    STATUS_NOT_FOUND,
    Column,
    collect,
    connect,
    fail_with,
    filter_query,
    print_inspected,
    print_list,
)
from shoal.client.connection import Client, RemoteError
from shoal.core.settings.service import has_schedule
from shoal.errors import InvalidArgument
from shoal.language.texts import shorten_id

_HERE = "shoal.cli.commands.service"
_REVISIONS = "shoal.cli.commands.service_revisions"
_LOGS = "shoal.cli.commands.service_logs"

service = LazyGroup(
    "service",
    lazy={
        "autoscale": (f"{_HERE}_autoscale:autoscale", "Show why a service that scales by load has its replicas"),
        "create": (f"{_HERE}_change:create", "Create a service"),
        "forward": (f"{_HERE}_forward:forward", "Forward a local port to a service"),
        "history": (f"{_REVISIONS}:history", "List the stored revisions of a service"),
        "inspect": (f"{_HERE}:inspect", "Show service details"),
        "logs": (f"{_LOGS}:logs", "Show the logs of a service or a task"),
        "ls": (f"{_HERE}:list_services", "List services"),
        "promote": (f"{_REVISIONS}:promote", "Promote a service's canaries: update the remaining tasks"),
        "ps": (f"{_HERE}:list_tasks", "List the tasks of services"),
        "rebalance": (f"{_HERE}_rebalance:rebalance", "Move tasks to nodes that run fewer"),
        "rm": (f"{_HERE}:remove", "Remove services"),
        "rollback": (f"{_REVISIONS}:rollback", "Roll a service back to a previous revision"),
        "run": (f"{_HERE}_run:run", "Run a command in a one-off task of a service"),
        "scale": (f"{_HERE}_scale:scale", "Scale services"),
        "update": (f"{_HERE}_change:update", "Update a service"),
    },
    aliases={"list": "ls", "remove": "rm"},
    help="Manage services",
    context_settings={"help_option_names": ["--help"]},
)


@command("rm", "SERVICE [SERVICE...]", "Remove services")
@accepting("what other stacks lose")
@DRY_RUN
@click.argument("names", metavar="SERVICE", nargs=-1, required=True)
def remove(names: tuple[str, ...], dry_run: bool | None, **given: Any) -> None:
    """Remove services, each after those that depend on it. Errors are reported at the end."""
    from shoal.cli.deployments.effects.removal import check_removal, print_removal, remove_in_order

    client, services, errors = connect(), {}, []
    for name in names:
        try:
            services[name] = client.get(f"/services/{name}")
        except RemoteError as error:
            errors.append(error.text)

    def delete(name: str) -> bool:
        try:
            client.delete(f"/services/{name}")
        except RemoteError as error:
            errors.append(error.text)
            return False
        click.echo(name)
        return True

    ids = {"service": [service["ID"] for service in services.values()]}
    if services and dry_run:
        print_removal(client, ids, {"service": services}, given)
    elif services:
        check_removal(client, ids, given)
        remove_in_order(client, services, delete)
    fail_with(errors)


def _replicas_text(item: Mapping[str, Any]) -> str:
    status = item.get("ServiceStatus") or {}
    mode = item["Spec"].get("Mode") or {}
    text = f"{status.get('RunningTasks', 0)}/{status.get('DesiredTasks', 0)}"
    if "ReplicatedJob" in mode:
        total = mode["ReplicatedJob"].get("TotalCompletions", 1)
        return f"{text} ({status.get('CompletedTasks', 0)}/{total} completed)"
    most = (item["Spec"]["TaskTemplate"].get("Placement") or {}).get("MaxReplicas")
    return f"{text} (max {most} per node)" if most and "Replicated" in mode else text


_MODE_WORDS = {
    "Replicated": "replicated",
    "Global": "global",
    "ReplicatedJob": "replicated job",
    "GlobalJob": "global job",
}


def _mode_word(item: Mapping[str, Any]) -> str:
    return next((word for key, word in _MODE_WORDS.items() if key in (item["Spec"].get("Mode") or {})), "replicated")


def _image_text(item: Mapping[str, Any]) -> str:
    container = item["Spec"]["TaskTemplate"].get("ContainerSpec") or {}
    return str(container.get("Image", "")).partition("@")[0]


@command("ls", "[OPTIONS]", "List services")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Name}}")
@flag("--quiet", text="Only show ids", short="-q")
def list_services(filter: tuple[str, ...], format: str | None, quiet: bool | None) -> None:  # noqa: A002
    """List services by name."""
    found = connect().get("/services", {"status": True, **filter_query(filter)})
    print_services(found, format, quiet=bool(quiet))


def print_services(found: Sequence[Mapping[str, Any]], template: str | None, *, quiet: bool) -> None:
    """Print services in the format of `ls` and its flags."""
    found = sorted(found, key=lambda item: str(item["Spec"]["Name"]))
    if quiet and template is None:
        click.echo("".join(f"{shorten_id(item['ID'])}\n" for item in found), nl=False)
        return
    shown = [
        Column("ID", "ID", lambda item: shorten_id(item["ID"])),
        Column("Name", "NAME", lambda item: str(item["Spec"]["Name"])),
        Column("Mode", "MODE", _mode_word),
        Column("Replicas", "REPLICAS", _replicas_text, colour=share_colour),
        Column("Image", "IMAGE", _image_text),
        Column(
            "Ports", "PORTS", lambda item: ports_text((item.get("Endpoint") or {}).get("Ports") or (), item["Spec"])
        ),
    ]
    print_list(shown, found, template)


@command("inspect", "[OPTIONS] SERVICE [SERVICE...]", "Show service details")
@flag("--format", "string", "json, or a template such as {{.Spec.Name}}", short="-f")
@flag("--pretty", text="Print in a human-friendly format")
@service_argument("names", many=True)
def inspect(names: tuple[str, ...], format: str | None, pretty: bool | None) -> None:  # noqa: A002
    """Show service details."""
    if pretty and format:
        raise InvalidArgument("--format is incompatible with human friendly format")
    client = connect()

    def find(name: str) -> Any:
        return _find(client, name, "Error: ")

    if not pretty:
        print_inspected(names, find, format)
        return
    from shoal.cli.services.pretty import service_lines

    networks = {item["Id"]: item["Name"] for item in client.get("/networks")}
    found, errors = collect(names, find)
    for item in found:
        click.echo("\n".join(service_lines(item, networks, time.time_ns())))
        if has_schedule(item["Spec"].get("Labels") or {}) and (
            runs := client.find(f"/shoal/services/{item['ID']}/runs")
        ):
            click.echo(f"Schedule:\t{runs['Text']}")
    fail_with(errors)


@command("ps", "[OPTIONS] SERVICE [SERVICE...]", "List the tasks of services")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Name}}")
@flag("--no-resolve", text="Show ids instead of names")
@flag("--no-trunc", text="Don't truncate output")
@flag("--quiet", text="Only show ids", short="-q")
@service_argument("names", many=True)
def list_tasks(names: tuple[str, ...], filter: tuple[str, ...], **given: Any) -> None:  # noqa: A002
    """List tasks, then report missing services."""
    client = connect()
    found, errors = collect(names, lambda name: _find(client, name))
    if found:
        query = filter_query(filter, service=[item["ID"] for item in found])
        print_tasks(client, client.get("/tasks", query), given)
    fail_with(errors)


def _find(client: Client, name: str, prefix: str = "") -> Any:
    """Return a service with defaults filled in. Errors have the text of the docker command, not of its daemon."""
    try:
        return client.get(f"/services/{name}", {"insertDefaults": True})
    except RemoteError as error:
        if error.http_status != STATUS_NOT_FOUND:
            raise
        raise RemoteError(f"{prefix}no such service: {name}", STATUS_NOT_FOUND, is_quoted=False) from None


def print_tasks(client: Client, tasks: Sequence[Mapping[str, Any]], given: Mapping[str, Any]) -> None:
    """Print tasks in the format of `ps` and its flags."""
    services: dict[str, str] = {}
    nodes: dict[str, str] = {}
    if not given["no_resolve"]:
        services = {item["ID"]: item["Spec"]["Name"] for item in client.get("/services")}
        nodes = {item["ID"]: (item.get("Description") or {}).get("Hostname", "") for item in client.get("/nodes")}
    rows = arrange(tasks, services, nodes)
    if given["quiet"] and given["format"] is None:
        # not truncated, like docker's, so that other commands accept them
        click.echo("".join(f"{row.task['ID']}\n" for row in rows), nl=False)
        return
    shown = columns(time.time_ns(), truncate=not given["no_trunc"], indent=given["format"] is None)
    print_list(shown, rows, given["format"], truncate=not given["no_trunc"])


def find_service_or_task(client: Client, name: str) -> tuple[str, Mapping[str, Any]]:
    """Find a service or a task by name; returns `services` or `tasks`, and the object.

    Raises:
        RemoteError: there is neither.
    """
    try:
        return "services", client.get(f"/services/{name}")
    except RemoteError as error:
        if error.http_status != STATUS_NOT_FOUND:
            raise
    try:
        return "tasks", client.get(f"/tasks/{name}")
    except RemoteError as error:
        if error.http_status == STATUS_NOT_FOUND:
            raise RemoteError(f"no such task or service: {name}", STATUS_NOT_FOUND, is_quoted=False) from None
        raise
