"""`shoal stack deploy`, `plan`, `config`, `build` and `run`: Compose files on the swarm.

Importing their code takes about as long as an SSH login, so the login begins first.
"""

from __future__ import annotations

from typing import Any

import click

from shoal.cli.grammar import command, flag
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


@command("deploy", "[OPTIONS] STACK", "Create or update a stack")
@_files
@flag("--build", text="Build all images first, not only unnamed ones (=false: none)")
@flag("--detach", text="Don't wait for the services to converge (default)", short="-d")
@flag("--dry-run", text="Show what would change, and change nothing")
@flag("--prune", text="Remove services of the stack that the files do not have")
@flag("--quiet", text="Show no progress while waiting", short="-q")
@flag("--renew-recipes", text="Build the images of providers again, with the latest fixes")
@flag("--resolve-image", "string", 'When to ask the registry for digests ("always", "changed", "never")')
@flag("--timeout", "duration", "How long to wait for the services", parse=parse_positive_duration, default="10m")
@flag("--wait", text="Wait until the services have converged")
@flag("--with-registry-auth", text="Send registry credentials to the nodes")
@click.argument("name", metavar="STACK")
def deploy(name: str, **given: Any) -> None:
    """Deploy the stack that the files describe. If a write is refused, the earlier ones are undone."""
    connect().dialer.prepare()
    from shoal.cli.stacks.workflow import deploy_stack

    deploy_stack(given, name)


@command("plan", "[OPTIONS] STACK", "Show what a deployment would change")
@_files
@flag("--build", text="Plan for images that --build would build")
@flag("--prune", text="Include the removal of services that the files do not have")
@flag("--resolve-image", "string", 'When to ask the registry for digests ("always", "changed", "never")')
@flag("--with-registry-auth", text="Use your credentials to ask registries")
@click.argument("name", metavar="STACK")
def plan(name: str, **given: Any) -> None:
    """Show a plan."""
    connect().dialer.prepare()
    from shoal.cli.stacks.workflow import prepare_deployment, show_plan

    show_plan(prepare_deployment(given, name))


@command("config", "[OPTIONS]", "Show the files as one, with variables replaced")
@_files
@flag("--skip-interpolation", text="Leave variables as they are")
def config(skip_interpolation: bool | None, **given: Any) -> None:
    """Check and print the project; this needs no daemon."""
    from shoal.cli.stacks.workflow import print_project

    print_project(given, skip_interpolation=bool(skip_interpolation))


@command("build", "[OPTIONS] STACK [SERVICE...]", "Build the images of a stack, and deploy nothing")
@_files
@flag("--no-cache", text="Don't use the build cache")
@flag("--pull", text="Look for newer base images")
@click.argument("name", metavar="STACK")
@click.argument("services", metavar="SERVICE", nargs=-1)
def build(name: str, services: tuple[str, ...], **given: Any) -> None:
    """Build images."""
    connect().dialer.prepare()
    from shoal.cli.stacks.before_release import build_stack

    build_stack(given, name, services)


@command(
    "run",
    "[OPTIONS] STACK SERVICE [COMMAND] [ARG...]",
    "Run a one-off command with a service as the files describe it now",
    flags_end_at_argument=True,
)
@_files
@one_off_flags
@flag("--build", text="Build the image first, even if the file names one (=false: never)")
@flag("--with-registry-auth", text="Send registry credentials to the nodes")
@click.argument("name", metavar="STACK")
@click.argument("service", metavar="SERVICE")
@click.argument("words", metavar="COMMAND", nargs=-1)
def run(name: str, service: str, words: tuple[str, ...], **given: Any) -> None:
    """Run a command, and exit with its code."""
    connect().dialer.prepare()
    from shoal.cli.stacks.before_release import run_from_files

    run_from_files(given, name, service, words)
