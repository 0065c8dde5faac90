"""`shoal stack deploy`, `plan` and `config`: Compose files on the swarm."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Mapping
from typing import Any, NamedTuple

import click

from shoal.cli.converge import NotConverged, wait_until_converged
from shoal.cli.grammar import command, flag
from shoal.cli.registry_logins import Logins, read_logins
from shoal.cli.session import connect, filter_query
from shoal.cli.stack_build import build_images
from shoal.cli.stack_deploy import carry_out, specs_to_send
from shoal.cli.stack_files import load_project, load_stack
from shoal.cli.stack_plan import plan_deploy
from shoal.cli.stack_state import CurrentStack
from shoal.client.connection import Client
from shoal.compose.output import project_text
from shoal.compose.plan import CREATE, KEEP, REMOVE, UPDATE, PlannedChange
from shoal.compose.stack import Stack
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.texts import duration_text
from shoal.language.values import parse_positive_duration

DEFAULT_WAIT_NS = 600_000_000_000
RESOLVES = ("always", "changed", "never")
_MARKS = {CREATE: "+", UPDATE: "~", KEEP: " ", REMOVE: "-"}


def _files(function: Any) -> Any:
    """Add the flags that name the files."""
    for add in (
        flag("--profile", "list", "Activate a profile", many=True),
        flag("--env-file", "list", "File of variables, instead of .env beside the first file", many=True),
        flag("--compose-file", "strings", "Compose file (- is standard input)", short="-c", many=True),
    ):
        function = add(function)
    return function


class _Plan(NamedTuple):
    """A stack as the files and the swarm have it, the specs to send, the changes, and the credentials for nodes."""

    desired: Stack
    current: CurrentStack
    specs: Mapping[str, Mapping[str, Any]]
    changes: list[PlannedChange]
    logins: Logins | None


def _plan(given: dict[str, Any], name: str, *, is_carried_out: bool = False) -> _Plan:
    """Compare the files with the swarm, after building images if that is asked for and the plan is carried out."""
    resolve = given["resolve_image"] or "always"
    if resolve not in RESOLVES:
        raise InvalidArgument(f'--resolve-image "{resolve}": use {", ".join(RESOLVES)}')
    files = (given["compose_file"], given["env_file"], given["profile"])
    desired, builds = load_stack(name, *files, builds=bool(given["build"]))
    client = connect()
    built = build_images(client, builds) if is_carried_out else frozenset()
    current = CurrentStack(client, desired, {each.image for each in builds}, built)
    if given["prune"] and not desired.services and current.by_kind["service"]:
        raise InvalidArgument(
            f"the files have no active service, so --prune would remove all of {name}; "
            f"to remove the stack, use `shoal stack rm {name}`"
        )
    logins = read_logins() if given["with_registry_auth"] else None
    specs = specs_to_send(current, desired, resolve=resolve, logins=logins, quiet=not is_carried_out)
    return _Plan(desired, current, specs, plan_deploy(current, desired, specs, prune=bool(given["prune"])), logins)


def _previews(client: Client, desired: Stack, changes: list[PlannedChange]) -> list[dict[str, Any]]:
    """Ask the swarm what would become of the services that are created or changed."""
    services = [change for change in changes if change.kind == "service" and not change.is_outside]
    touched = [change.name for change in services if change.action in (CREATE, UPDATE)]
    if not touched:
        return []
    body = {
        "Services": [desired.services[name] for name in touched],
        "Removed": [change.name for change in changes if change.action == REMOVE],
    }
    found: list[dict[str, Any]] = client.post("/shoal/services/fit", body)
    return found


def _refusals(previews: list[dict[str, Any]]) -> list[str]:
    return [f"{each['Name']}: {each['Refusal']}" for each in previews if each.get("Refusal")]


def _print_previews(previews: list[dict[str, Any]]) -> None:
    refusals = _refusals(previews)
    for refusal in refusals:
        click.echo(f"! {refusal}")
    lacking = [fit for fit in previews if fit["Explanation"]]
    for fit in lacking:
        click.echo(f"! {fit['Name']}: {fit['Placed']} of {fit['Wanted']} tasks have a node: {fit['Explanation']}")
    if refusals:
        click.echo("The stack cannot be deployed like this.")
    elif previews and not lacking:
        click.echo("There is room for all tasks.")


def _fate(change: PlannedChange) -> str:
    what = {CREATE: "is created", UPDATE: "is updated", KEEP: "is kept", REMOVE: "is removed"}[change.action]
    if change.is_run:
        return f"{what}: the job runs" if change.action == CREATE else f"{what}: the job runs again"
    if change.kind != "service" or change.action != UPDATE:
        return what
    if not change.replaces_tasks:
        return f"{what}: its tasks are kept"
    return f"{what}: {'some of ' if change.keeps_tasks else ''}its tasks are replaced"


def _print_plan(changes: list[PlannedChange]) -> None:
    for change in changes:
        click.echo(f"{_MARKS[change.action]} {change.kind} {change.name} {_fate(change)}")
        for line in (*change.fields, *change.effects):
            click.echo(f"      {line}")
        for warning in change.warnings:
            click.echo(f"! {change.name}: {warning}")
    counted = Counter(change.action for change in changes)
    click.echo(
        f"{counted[CREATE]} to create, {counted[UPDATE]} to update, {counted[KEEP]} to keep, "
        f"{counted[REMOVE]} to remove"
    )


@command("deploy", "[OPTIONS] STACK", "Create or update a stack")
@_files
@flag("--build", text="First build the images that the files describe, on the daemon's node")
@flag("--detach", text="Don't wait for the services have converged (default)", short="-d")
@flag("--dry-run", text="Show what would change, and change nothing")
@flag("--prune", text="Remove services of the stack that the files do not have")
@flag("--quiet", text="Show no progress while waiting", short="-q")
@flag("--resolve-image", "string", 'When to ask the registry for digests ("always", "changed", "never")')
@flag("--timeout", "duration", "How long to wait for the services", parse=parse_positive_duration, default="10m")
@flag("--wait", text="Wait until the services to converge")
@flag("--with-registry-auth", text="Send registry credentials to the nodes")
@click.argument("name", metavar="STACK")
def deploy(name: str, **given: Any) -> None:
    """Deploy the stack that the files describe, completely or not at all."""
    desired, current, specs, changes, logins = _plan(given, name, is_carried_out=not given["dry_run"])
    previews = _previews(current.client, desired, changes)
    if given["dry_run"]:
        _print_plan(changes)
        _print_previews(previews)
        return
    if refusals := _refusals(previews):
        raise InvalidArgument("\n".join(["nothing was deployed:", *refusals]))
    touched = carry_out(current, desired, specs, changes, logins)
    if given["wait"] or given["detach"] is False:
        _wait(current.client, touched, given["timeout"] or DEFAULT_WAIT_NS, quiet=bool(given["quiet"]))


def _wait(client: Client, service_ids: Mapping[str, str], timeout_ns: int, *, quiet: bool) -> None:
    """Wait for each service, by name, and then report all that have failed."""
    deadline = time.monotonic() + timeout_ns / 1e9
    failures: dict[str, str] = {}
    for name, service_id in service_ids.items():

        def now(service_id: str = service_id) -> float:
            current = time.monotonic()
            if current > deadline:
                late = (
                    f"the stack has not converged within {duration_text(timeout_ns)}{_last_error(client, service_id)}; "
                    "the deployment continues in the background"
                )
                raise ShoalError("\n".join((*failures.values(), late)))
            return current

        try:
            wait_until_converged(client, service_id, quiet=quiet, now=now, failed_services=failures)
        except NotConverged as error:
            failures[name] = f"{name}: {error.message}"
    if failures:
        raise ShoalError("\n".join(failures.values()))


def _last_error(client: Client, service_id: str) -> str:
    """Return what the newest failed task of a service says, for the end of a message."""
    tasks = client.get("/tasks", filter_query((f"service={service_id}",)))
    errors = sorted((task["Status"]["Timestamp"], task["Status"].get("Err")) for task in tasks)
    found = [error for _, error in errors if error]
    return f" ({found[-1]})" if found else ""


@command("plan", "[OPTIONS] STACK", "Show what a deployment would change")
@_files
@flag("--build", text="Plan for images that --build would build")
@flag("--prune", text="Include the removal of services that the files do not have")
@flag("--resolve-image", "string", 'When to ask the registry for digests ("always", "changed", "never")')
@flag("--with-registry-auth", text="Use your credentials to ask registries")
@click.argument("name", metavar="STACK")
def plan(name: str, **given: Any) -> None:
    """Show a plan."""
    desired, current, _, changes, _ = _plan(given, name)
    _print_plan(changes)
    _print_previews(_previews(current.client, desired, changes))


@command("config", "[OPTIONS]", "Show the files as one, with variables replaced")
@_files
@flag("--skip-interpolation", text="Leave variables as they are")
def config(skip_interpolation: bool | None, **given: Any) -> None:
    """Print the project; this needs no daemon."""
    project = load_project(
        given["compose_file"], given["env_file"], given["profile"], replaces_variables=not skip_interpolation
    )
    for warning in project.warnings:
        click.echo(f"warning: {warning}", err=True)
    click.echo(project_text(project, escapes_variables=not skip_interpolation), nl=False)
