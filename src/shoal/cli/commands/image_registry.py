"""`shoal pull` and `push`: transfers between the daemon, registries and the engine on this machine."""

from __future__ import annotations

import click

from shoal.cli.catalogue import PULL_OF_PROJECT
from shoal.cli.commands.image import DEFAULT_TAG, show_progress, split_reference
from shoal.cli.grammar import WrongWords, command, flag
from shoal.cli.image_sending import local_engine, send_image
from shoal.cli.project_names import service_name
from shoal.cli.registry_logins import read_logins
from shoal.cli.session import connect
from shoal.client.connection import Client
from shoal.errors import InvalidArgument


@command("pull", "[OPTIONS] NAME[:TAG|@DIGEST]", "Pull an image from a registry")
@flag("--platform", "string", "Platform to pull, such as linux/arm64")
@flag("--quiet", text="Only show the image's name", short="-q")
@click.argument("reference", metavar="NAME[:TAG|@DIGEST]", required=False)
def pull(reference: str | None, platform: str | None, quiet: bool | None) -> None:
    """Pull an image."""
    if reference is None:
        context = click.get_current_context()
        raise WrongWords(f"'{context.command_path}' requires 1 argument, an image. {PULL_OF_PROJECT}", context)
    if not set(":/@") & set(reference) and service_name(reference) != reference:
        click.echo(f"note: this pulls the image called {reference}, not that service's. {PULL_OF_PROJECT}", err=True)
    name, tag = split_reference(reference)
    query = {"fromImage": name, "tag": tag or DEFAULT_TAG, "platform": platform}
    headers = read_logins().headers(reference)
    if not tag and not quiet:
        click.echo(f"Using default tag: {DEFAULT_TAG}")
    with connect().stream("POST", "/images/create", query, b"", headers) as response:
        show_progress(response, quiet=bool(quiet))
    if quiet:
        click.echo(reference)


@command("push", "[OPTIONS] NAME[:TAG]", "Push an image to its registry, or from this machine to the swarm")
@flag("--all-tags", text="Push all tags of the repository", short="-a")
@flag("--from", "string", "Send the image from this engine to the swarm, such as unix:///var/run/docker.sock")
@flag("--quiet", text="Only show the image's name", short="-q")
@click.argument("reference", metavar="NAME[:TAG]")
def push(reference: str, all_tags: bool | None, quiet: bool | None, **given: str | None) -> None:
    """Push an image.

    A name without a user or registry, such as `app`, can't be pushed to any registry. It stands for an image of the
    engine on this machine, which is sent to the swarm.
    """
    name, tag = split_reference(reference)
    source = given["from"]
    if source or "/" not in name:
        if all_tags or "@" in reference:
            raise InvalidArgument("only a single tag can be sent to the swarm")
        target = connect()
        sender = Client(source or local_engine())
        if sender.host == target.host:
            raise InvalidArgument(f"{target.host} is both source and target: set DOCKER_HOST to a node of the swarm")
        text = f"{name}:{tag or DEFAULT_TAG}"
        send_image(sender, target, text, (lambda _line: None) if quiet else click.echo)
        click.echo(text if quiet else f"{text} can be used in the swarm")
        return
    if "@" in reference:
        raise InvalidArgument("cannot push a digest reference")
    if all_tags and tag:
        raise InvalidArgument("tag can't be used with --all-tags/-a")
    headers = read_logins().headers(name)
    if not (tag or all_tags or quiet):
        click.echo(f"Using default tag: {DEFAULT_TAG}")
    query = {"tag": None if all_tags else tag or DEFAULT_TAG}
    with connect().stream("POST", f"/images/{name}/push", query, b"", headers) as response:
        show_progress(response, quiet=bool(quiet))
    if quiet:
        click.echo(reference)
