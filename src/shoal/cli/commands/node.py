"""`shoal node`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from shoal.cli.commands.service import print_tasks
from shoal.cli.dry_runs import DRY_RUN, print_dry_run
from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.node_lookup import resolve
from shoal.cli.screen import state_colour
from shoal.cli.session import (
    Column,
    collect,
    connect,
    fail_with,
    filter_query,
    for_each,
    print_inspected,
    print_list,
    print_pretty,
)
from shoal.errors import InvalidArgument
from shoal.language.texts import capitalize
from shoal.language.values import parse_pair

_HERE = "shoal.cli.commands.node"

node = LazyGroup(
    "node",
    lazy={
        "demote": (f"{_HERE}:demote", "Demote managers to workers"),
        "drain": (
            "shoal.cli.volumes.moves:drain",
            "Move a node's tasks, and the volumes of stateful ones, to other nodes",
        ),
        "failover": ("shoal.cli.volumes.standby:failover", "Restore all data of a lost node from its standby copies"),
        "inspect": (f"{_HERE}:inspect", "Show node details"),
        "links": (f"{_HERE}_links:links", "Show the round trip, loss and state of the links between nodes"),
        "ls": (f"{_HERE}:list_nodes", "List the nodes of the swarm"),
        "promote": (f"{_HERE}:promote", "Promote workers to managers"),
        "ps": (f"{_HERE}:list_tasks", "List the tasks of nodes (default: this one)"),
        "rm": (f"{_HERE}:remove", "Remove nodes from the swarm"),
        "update": (f"{_HERE}:update", "Update a node"),
    },
    aliases={"list": "ls", "remove": "rm"},
    help="Manage the swarm's nodes",
    context_settings={"help_option_names": ["--help"]},
)


def _identity(item: Mapping[str, Any], own: str) -> str:
    return f"{item['ID']} *" if item["ID"] == own else str(item["ID"])


def _manager_status(item: Mapping[str, Any]) -> str:
    status = item.get("ManagerStatus") or {}
    return "Leader" if status.get("Leader") else capitalize(status.get("Reachability", ""))


def _tls_status(item: Mapping[str, Any], trust: Mapping[str, Any]) -> str:
    own = (item.get("Description") or {}).get("TLSInfo")
    if not own or not trust:
        return "Unknown"
    return "Ready" if own == trust else "Needs Rotation"


@command("ls", "[OPTIONS]", "List the nodes of the swarm")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Hostname}}")
@flag("--quiet", text="Only show ids", short="-q")
def list_nodes(filter: tuple[str, ...], format: str | None, quiet: bool | None) -> None:  # noqa: A002
    """List nodes by host name."""
    client = connect()
    found = client.get("/nodes", {**filter_query(filter), "shoal-version": "1"})
    found.sort(key=lambda item: (item.get("Description") or {}).get("Hostname", ""))
    if quiet and format is None:
        click.echo("".join(f"{item['ID']}\n" for item in found), nl=False)
        return
    swarm = client.get("/info")["Swarm"]
    own, trust = swarm.get("NodeID", ""), (swarm.get("Cluster") or {}).get("TLSInfo") or {}

    def described(item: Mapping[str, Any]) -> Mapping[str, Any]:
        return item.get("Description") or {}

    def engine(item: Mapping[str, Any]) -> Mapping[str, Any]:
        return described(item).get("Engine") or {}

    shown = [
        Column("ID", "ID", lambda item: _identity(item, own) if format is None else str(item["ID"])),
        Column("Hostname", "HOSTNAME", lambda item: str(described(item).get("Hostname", ""))),
        Column("Status", "STATUS", lambda item: capitalize(item["Status"]["State"]), colour=state_colour),
        Column(
            "Availability",
            "AVAILABILITY",
            lambda item: capitalize(item["Spec"].get("Availability", "")),
            colour=state_colour,
        ),
        Column("ManagerStatus", "MANAGER STATUS", _manager_status, colour=state_colour),
        Column("EngineVersion", "ENGINE VERSION", lambda item: str(engine(item).get("EngineVersion", ""))),
        Column("ShoalVersion", "SHOAL VERSION", lambda item: str(engine(item).get("ShoalVersion") or "unknown")),
        Column("Self", "SELF", lambda item: item["ID"] == own, shown=False),
        Column("TLSStatus", "TLS STATUS", lambda item: _tls_status(item, trust), shown=False),
    ]
    print_list(shown, found, format)


@command("inspect", "[OPTIONS] self|NODE [NODE...]", "Show node details")
@flag("--format", "string", "json, or a template such as {{.Status.State}}", short="-f")
@flag("--pretty", text="Print in a human-friendly format")
@click.argument("names", metavar="NODE", nargs=-1, required=True)
def inspect(names: tuple[str, ...], format: str | None, pretty: bool | None) -> None:  # noqa: A002
    """Show node details."""
    if pretty and format:
        raise InvalidArgument("--format is incompatible with human friendly format")
    client = connect()

    def find(name: str) -> Any:
        return client.get(f"/nodes/{resolve(client, name)}")

    if not pretty:
        print_inspected(names, find, format)
        return
    from shoal.cli.services.pretty import node_lines

    print_pretty(names, find, node_lines)


@command("ps", "[OPTIONS] [NODE...]", "List the tasks of nodes (default: this one)")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Name}}")
@flag("--no-resolve", text="Show ids instead of names")
@flag("--no-trunc", text="Don't truncate output")
@flag("--quiet", text="Only show ids", short="-q")
@click.argument("names", metavar="NODE", nargs=-1)
def list_tasks(names: tuple[str, ...], filter: tuple[str, ...], **given: Any) -> None:  # noqa: A002
    """List tasks of nodes."""
    client = connect()
    found, errors = collect(names or ("self",), lambda name: client.get(f"/nodes/{resolve(client, name)}"))
    if found:
        print_tasks(client, client.get("/tasks", filter_query(filter, node=[item["ID"] for item in found])), given)
    fail_with(errors)


@command("rm", "[OPTIONS] NODE [NODE...]", "Remove nodes from the swarm")
@DRY_RUN
@flag("--force", text="Remove nodes that aren't down too", short="-f")
@click.argument("names", metavar="NODE", nargs=-1, required=True)
def remove(names: tuple[str, ...], dry_run: bool | None, force: bool | None) -> None:
    """Remove nodes."""
    client = connect()
    if dry_run:
        for name in names:
            print_dry_run(client, f"/shoal/nodes/{resolve(client, name)}/plans/remove", {"force": bool(force)})
        return
    for_each(names, lambda name: client.delete(f"/nodes/{resolve(client, name)}", {"force": bool(force)}))


@command("update", "[OPTIONS] NODE", "Update a node")
@flag("--availability", "string", 'Availability for tasks ("active", "pause", "drain")')
@flag("--label-add", "list", "Add or change a label", many=True, parse=parse_pair)
@flag("--label-rm", "list", "Remove a label by key", many=True)
@flag("--role", "string", 'Role ("worker", "manager")')
@click.argument("name", metavar="NODE")
def update(
    name: str,
    availability: str | None,
    label_add: tuple[tuple[str, str], ...],
    label_rm: tuple[str, ...],
    role: str | None,
) -> None:
    """Update a node."""

    def change(spec: dict[str, Any]) -> dict[str, Any]:
        if availability is not None:
            spec["Availability"] = availability
        if role is not None:
            spec["Role"] = role
        labels = {**(spec.get("Labels") or {}), **dict(label_add)}
        for key in label_rm:
            if key not in labels:
                raise InvalidArgument(f"key {key} doesn't exist in node's labels")
            del labels[key]
        return {**spec, "Labels": labels}

    client = connect()
    client.change(f"/nodes/{resolve(client, name)}", change, always=True)
    click.echo(name)


def _set_role(names: tuple[str, ...], role: str, done: str, already: str) -> None:
    client = connect()
    for name in names:
        found = client.change(f"/nodes/{resolve(client, name)}", lambda spec: {**spec, "Role": role})
        if found["Spec"].get("Role") == role:
            click.echo(f"Node {name} is already a {already}.")
            continue
        click.echo(f"{'Node' if role == 'manager' else 'Manager'} {name} {done}")


@command("promote", "NODE [NODE...]", "Promote workers to managers")
@click.argument("names", metavar="NODE", nargs=-1, required=True)
def promote(names: tuple[str, ...]) -> None:
    """Promote nodes, stopping at the first error."""
    _set_role(names, "manager", "promoted to a manager in the swarm.", "manager")


@command("demote", "[OPTIONS] NODE [NODE...]", "Demote managers to workers")
@DRY_RUN
@click.argument("names", metavar="NODE", nargs=-1, required=True)
def demote(names: tuple[str, ...], dry_run: bool | None) -> None:
    """Demote nodes, stopping at the first error."""
    if dry_run:
        if len(names) > 1:
            raise InvalidArgument("--dry-run takes one node")
        print_dry_run(connect(), f"/shoal/nodes/{resolve(connect(), names[0])}/plans/demote")
        return
    _set_role(names, "worker", "demoted in the swarm.", "worker")
