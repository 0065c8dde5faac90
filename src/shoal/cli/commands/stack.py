"""`shoal stack …`: lists and removes stacks. Commands that read Compose files are in `stack_deploy`."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from functools import partial
from typing import Any

import click

from shoal.cli.commands.service import print_services, print_tasks
from shoal.cli.dry_runs import DRY_RUN, accepting
from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.project_names import stack_name
from shoal.cli.session import Column, confirm_removal, connect, fail_with, filter_query, print_list
from shoal.cli.stacks.objects import KINDS, found_by_stack, id_of
from shoal.client.connection import Client, RemoteError
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.stack_labels import NAMESPACE_LABEL

_HERE = "shoal.cli.commands.stack"

stack = LazyGroup(
    "stack",
    lazy={
        "build": (f"{_HERE}_deploy:build", "Build the images of a stack, and deploy nothing"),
        "config": (f"{_HERE}_deploy:config", "Show the files as one, with variables replaced"),
        "copy-data": (f"{_HERE}_copy_data:copy_data", "Give a stack the data of another, from one moment"),
        "deploy": (f"{_HERE}_deploy:deploy", "Create or update a stack"),
        "history": (f"{_HERE}_history:history", "List the last deployments of a stack"),
        "logs": ("shoal.cli.commands.service_logs:stack_logs", "Show the logs of a stack's services"),
        "ls": (f"{_HERE}:list_stacks", "List stacks"),
        "plan": (f"{_HERE}_deploy:plan", "Show what a deployment would change"),
        "ps": (f"{_HERE}:list_tasks", "List the tasks of a stack"),
        "rm": (f"{_HERE}:remove", "Remove stacks"),
        "rollback": (f"{_HERE}_history:rollback", "Return to the last deployment that was live"),
        "run": (f"{_HERE}_deploy:run", "Run a one-off command with a service as the files describe it now"),
        "services": (f"{_HERE}:list_services", "List the services of a stack"),
        "top": (f"{_HERE}_top:top", "Show what services use, and which paths are slow"),
    },
    aliases={"list": "ls", "remove": "rm", "down": "rm", "up": "deploy"},
    help="Work with stacks: Compose files on the swarm",
    context_settings={"help_option_names": ["--help"]},
)


@command("ls", "[OPTIONS]", "List stacks")
@flag("--format", "string", "json, or a template such as {{.Name}}")
def list_stacks(format: str | None) -> None:  # noqa: A002
    """List stacks by name; one without services, too."""
    client = connect()
    services: Counter[str] = Counter()
    for kind in KINDS:
        for item in client.get(f"/{kind}s", filter_query((f"label={NAMESPACE_LABEL}",))):
            labels = (item.get("Labels") if kind == "network" else item["Spec"].get("Labels")) or {}
            services[labels.get(NAMESPACE_LABEL, "")] += 1 if kind == "service" else 0
    shown = [
        Column("Name", "NAME", lambda row: row[0]),
        Column("Services", "SERVICES", lambda row: row[1]),
    ]
    print_list(shown, sorted(services.items()), format)


@command("ps", "[OPTIONS] [STACK]", "List the tasks of a stack")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Name}}")
@flag("--no-resolve", text="Show ids instead of names")
@flag("--no-trunc", text="Don't truncate output")
@flag("--quiet", text="Only show ids", short="-q")
@click.argument("name", metavar="STACK", required=False)
def list_tasks(name: str | None, filter: tuple[str, ...], **given: Any) -> None:  # noqa: A002
    """List tasks."""
    client, name = connect(), stack_name(name)
    tasks = client.get("/tasks", filter_query(filter, label=[f"{NAMESPACE_LABEL}={name}"]))
    if not tasks:
        raise ShoalError(f"nothing found in stack: {name}")
    print_tasks(client, tasks, given)


@command("services", "[OPTIONS] [STACK]", "List the services of a stack")
@flag("--filter", "filter", "Filter the list", short="-f", many=True)
@flag("--format", "string", "json, or a template such as {{.Name}}")
@flag("--quiet", text="Only show ids", short="-q")
@click.argument("name", metavar="STACK", required=False)
def list_services(name: str | None, filter: tuple[str, ...], format: str | None, quiet: bool | None) -> None:  # noqa: A002
    """List services by name."""
    name = stack_name(name)
    query = filter_query(filter, label=[f"{NAMESPACE_LABEL}={name}"])
    found = connect().get("/services", {"status": True, **query})
    if not found:
        click.echo(f"Nothing found in stack: {name}", err=True)
        return
    print_services(found, format, quiet=bool(quiet))


@command("rm", "[OPTIONS] [STACK...]", "Remove stacks")
@accepting("what other stacks lose")
@flag("--detach", text="Do not wait for their tasks (default)", short="-d")
@DRY_RUN
@flag("--force", text="Don't ask before removing volumes, or a stack that isn't named", short="-f")
@flag("--volumes", text="Also remove their volumes with all data, on all nodes, and their stored variables", short="-v")
@flag("--wait", text="Wait until their tasks have gone")
@click.argument("names", metavar="STACK", nargs=-1)
def remove(names: tuple[str, ...], volumes: bool | None, force: bool | None, **given: bool | None) -> None:
    """Remove services, secrets, configs and networks of stacks, unless any of them can't go."""
    from shoal.cli.deployments.effects.removal import check_removal, print_removal, remove_in_order
    from shoal.cli.services.stop_order import await_removed
    from shoal.cli.stacks.stored_variables import has_own_variables, path_of

    client, errors = connect(), list[str]()
    names = names or (_own_stack(is_confirmed=bool(force or given["dry_run"])),)
    stacks = {name: {kind: found_by_stack(client, kind, name) for kind in KINDS} for name in names}
    # one stack may use what another has
    found = {kind: dict(sorted(pair for each in stacks.values() for pair in each[kind].items())) for kind in KINDS}
    ids = {kind: [id_of(kind, item) for item in found[kind].values()] for kind in KINDS}
    if given["dry_run"]:
        _check_dry_run(stacks, volumes)
        print_removal(client, ids, found, given)
        return
    check_removal(client, ids, given)
    with_variables = list(filter(has_own_variables, names))
    doomed, doomed_variables = (
        _confirmed_data(client, names, with_variables, force=bool(force)) if volumes else ({}, [])
    )

    def delete(kind: str, item_name: str) -> bool:
        click.echo(f"Removing {kind} {item_name}")
        item_id = id_of(kind, found[kind][item_name])
        try:
            client.delete(f"/{kind}s/{item_id}")
        except RemoteError as error:
            errors.append(f"Failed to remove {kind} {item_id}: {error.text}")
            return False
        return True

    remove_in_order(client, found["service"], partial(delete, "service"))
    for kind in KINDS[1:]:
        for item_name in found[kind]:
            delete(kind, item_name)
    for name, own in stacks.items():
        if not any(own.values()) and not doomed.get(name) and name not in with_variables:
            click.echo(f"Nothing found in stack: {name}", err=True)
        if errors and found_by_stack(client, "service", name):
            continue
        # Docker keeps no history
        with suppress(RemoteError):
            client.delete(f"/shoal/stacks/{name}/deployments")
        if given["wait"] or given["detach"] is False or name in doomed:
            await_removed(client, {id_of("service", item) for item in own["service"].values()})
        if name in doomed:
            for each in client.delete(f"/shoal/stacks/{name}/volumes", {"volume": tuple(doomed[name])}):
                click.echo(f"Removed volume {each['Name']} on node {each['Node']}")
        if name in doomed_variables:
            client.delete(path_of(name))
            click.echo(f"Removed the stored variables of {name}")
        elif name in with_variables:
            click.echo(f"Keeping the stored variables of {name}; `shoal env unset --all {name}` removes them")
    fail_with(errors)


def _check_dry_run(stacks: dict[str, dict[str, Any]], volumes: bool | None) -> None:
    if volumes:
        raise InvalidArgument("--dry-run can't be used with --volumes, which lists the volumes and asks")
    for name, own in stacks.items():
        if not any(own.values()):
            click.echo(f"Nothing found in stack: {name}", err=True)


def _own_stack(*, is_confirmed: bool) -> str:
    """A script whose variable is empty must not remove the project."""
    name = stack_name(None)
    confirm_removal(f"WARNING! This will remove the stack {name}.", force=is_confirmed)
    return name


def _confirmed_data(
    client: Client, stacks: tuple[str, ...], with_variables: list[str], *, force: bool
) -> tuple[dict[str, list[str]], list[str]]:
    """Return the volumes to remove by their stacks, and the stacks whose variables go, before anything is removed."""
    doomed_variables = []
    # a server may yet save its first file when it stops
    doomed: dict[str, list[str]] = {name: [] for name in stacks}
    lines = ["WARNING! This will remove these volumes with all their data:"]
    for name in stacks:
        volumes = client.get(f"/shoal/stacks/{name}/volumes")
        for each in volumes:
            if reason := each.get("KeptBecause"):
                click.echo(f"Keeping {each['Name']}: {reason}")
            else:
                doomed[name].append(each["Name"])
                lines.append(f"  {each['Name']} on node {each['Node']}")
        # a volume that stays may need its password
        if name in with_variables and len(doomed[name]) == len(volumes):
            doomed_variables.append(name)
    lines += (f"It will remove the stored variables of {name}." for name in doomed_variables)
    confirm_removal("\n".join(lines), force=force or not (any(doomed.values()) or doomed_variables))
    return doomed, doomed_variables
