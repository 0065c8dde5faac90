"""`shoal deploy`, and `shoal stack deploy`, `plan`, `config`, `build` and `run`: Compose files on the swarm.

Importing their code takes about as long as an SSH login, so the login begins first.
"""

from __future__ import annotations

from typing import Any

import click

from shoal.cli.dry_runs import accepting
from shoal.cli.grammar import WrongWords, command, flag, flags
from shoal.cli.project_names import project_with_service, stack_and_rest, stack_name
from shoal.cli.services.one_off import one_off_flags
from shoal.cli.session import connect
from shoal.language.values import parse_positive_duration


def _files(function: Any) -> Any:
    """Add the flags that name the files."""
    for add in (
        flag("--profile", "list", "Activate a profile", many=True),
        flag("--env-file", "list", "File of variables, instead of .env beside the first file", many=True),
        flag("--compose-file", "strings", "Compose file (- is standard input)", short="-c", many=True),
    ):
        function = add(function)
    return function


_ALLOW_COMMANDS = flag("--allow-commands", text="Run the x-command of secrets without asking")
_DEPLOYMENT_FLAGS = flags(
    _files,
    accepting("all harmful effects"),
    _ALLOW_COMMANDS,
    flag("--dry-run", text="Show what would change, and change nothing"),
    flag("--quiet", text="Show no progress while waiting", short="-q"),
    flag("--renew-recipes", text="Build the images of providers again, with the latest fixes"),
    flag("--resolve-image", "string", 'When to ask the registry for digests ("always", "changed", "never")'),
    flag("--take-over", text="Don't wait for a deployment that is in progress, but replace it"),
)
_PRUNE_ALL = flag("--prune", text="Also remove services that the live release didn't have (=false: remove none)")
_NEEDED_LOGINS = flag("--with-registry-auth", text="Send all images' logins (default: only needed ones; =false: none)")


@command("deploy", "[OPTIONS] [STACK]", "Build and deploy this project, and undo that if it fails")
@_DEPLOYMENT_FLAGS
@flag("--build", text="Build all images first (default; =false: none)")
@_PRUNE_ALL
@flag("--timeout", "duration", "Stop waiting after this time; the deployment goes on", parse=parse_positive_duration)
@_NEEDED_LOGINS
@click.argument("name", metavar="STACK", required=False)
def deploy_safely(name: str | None, **given: Any) -> None:
    """Deploy, and print the leader's verdict."""
    connect().dialer.prepare()
    from shoal.cli.deployments import policy, workflow

    workflow.deploy(given, name, policy.DEPLOY)


@command("deploy", "[OPTIONS] [STACK]", "Create or update a stack")
@_DEPLOYMENT_FLAGS
@flag("--build", text="Build all images first, not only unnamed ones (=false: none)")
@flag("--detach", text="Don't wait for the services to converge (default)", short="-d")
@flag("--prune", text="Remove services of the stack that the files do not have")
@flag("--timeout", "duration", "How long to wait for the services", parse=parse_positive_duration, default="10m")
@flag("--wait", text="Wait until the services have converged")
@flag("--with-registry-auth", text="Send registry credentials to the nodes")
@click.argument("name", metavar="STACK", required=False)
def deploy(name: str | None, **given: Any) -> None:
    """Deploy the stack that the files describe. If a write is refused, the earlier ones are undone."""
    connect().dialer.prepare()
    from shoal.cli.deployments import policy, workflow

    waits = bool(given["wait"]) or given["detach"] is False
    workflow.deploy(given, name, policy.STACK_DEPLOY._replace(waits=waits))


@command("plan", "[OPTIONS] [STACK]", "Show what `shoal deploy` would change")
@_files
@accepting("all harmful effects")
@_ALLOW_COMMANDS
@flag("--build", text="Plan for images that --build would build")
@_PRUNE_ALL
@flag("--resolve-image", "string", 'When to ask the registry for digests ("always", "changed", "never")')
@_NEEDED_LOGINS
@click.argument("name", metavar="STACK", required=False)
def plan(name: str | None, **given: Any) -> None:
    """Show a plan."""
    connect().dialer.prepare()
    from shoal.cli.deployments import policy, workflow

    workflow.plan(given, name, policy.DEPLOY)


@command("config", "[OPTIONS] [STACK]", "Show the files as one, with variables replaced")
@_files
@flag("--skip-interpolation", text="Leave variables as they are")
@click.argument("name", metavar="STACK", required=False)
def config(name: str | None, skip_interpolation: bool | None, **given: Any) -> None:
    """Check and print the project; without a stack, this needs no daemon."""
    from shoal.cli.stacks.config import print_project
    from shoal.cli.stacks.options import project_selection

    print_project(project_selection(given), name or "", skip_interpolation=bool(skip_interpolation))


@command("build", "[OPTIONS] [STACK] [SERVICE...]", "Build the images of a stack, and deploy nothing")
@_files
@flag("--no-cache", text="Don't use the build cache")
@flag("--pull", text="Look for newer base images")
@click.argument("name", metavar="STACK", required=False)
@click.argument("services", metavar="SERVICE", nargs=-1)
def build(name: str | None, services: tuple[str, ...], **given: Any) -> None:
    """Build images."""
    connect().dialer.prepare()
    from shoal.cli.deployments.before_release import build_stack

    build_stack(given, *stack_and_rest(name, services, given))


@command(
    "run",
    "[OPTIONS] [STACK] SERVICE [COMMAND] [ARG...]",
    "Run a one-off command with a service as the files describe it now",
    flags_end_at_argument=True,
)
@_files
@one_off_flags
@flag("--build", text="Build the image first, even if the file names one (=false: never)")
@_NEEDED_LOGINS
@click.argument("first", metavar="STACK")
@click.argument("words", metavar="COMMAND", nargs=-1)
def run(first: str, words: tuple[str, ...], **given: Any) -> None:
    """Run a command, and exit with its code."""
    connect().dialer.prepare()
    from shoal.cli.deployments.before_release import run_from_files

    stack, words = _stack_and_command(first, words, given)
    if not words:
        raise WrongWords(f"name the service of {stack} to run", click.get_current_context())
    run_from_files(given, stack, words[0], words[1:])


def _stack_and_command(first: str, rest: tuple[str, ...], given: dict[str, Any]) -> tuple[str, tuple[str, ...]]:
    """Split `[STACK] SERVICE [COMMAND...]`, also before the first deployment."""
    from shoal.cli.stacks.objects import found_by_stack

    stack, words = stack_and_rest(first, rest, given)
    if stack != first or found_by_stack(connect(), "service", first):
        return stack, words
    project = project_with_service(first, given)
    services = {*(project.values.get("services") or ()), *project.inactive_services}
    # a project may be named after one of its services
    is_project = first == project.name_in_files and not services.isdisjoint(rest[:1])
    if first in services and not is_project:
        return stack_name(None, given), (first, *rest)
    return stack, words
