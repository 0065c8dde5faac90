"""Builds the images of a stack with the `docker` command, before the stack is deployed."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import click

from shoal.cli.daemon_address import chosen_tls
from shoal.cli.token_variable import TOKEN_VARIABLE
from shoal.cli.windows import local_path
from shoal.client.connection import Client
from shoal.client.local_listener import serve, splice
from shoal.compose.builds import ImageBuild
from shoal.errors import NotFound, ShoalError


def build_images(client: Client, builds: Iterable[ImageBuild]) -> frozenset[str]:
    """Build images one after the other; return those that are new or have changed.

    Raises:
        NotFound: there is no `docker` command.
        ShoalError: a build failed; its output says why.
    """
    changed = set()
    # BuildKit's own protocol could give an image any name
    variables = {"DOCKER_BUILDKIT": "0", **os.environ} if TOKEN_VARIABLE in os.environ else None
    for each in builds:
        click.echo(f"Building {each.image} for service {each.service}")
        before = _image_id(client, each.image)
        try:
            with _docker_flags(client) as flags:
                command = ["docker", *flags, "build", *map(local_path, each.arguments)]
                # `stack run` keeps the standard streams for its command
                done = subprocess.run(
                    command,
                    input=each.dockerfile.encode(),
                    stdout=sys.stderr if sys.stdout is sys.stderr else None,
                    env=variables,
                    check=False,
                )
        except FileNotFoundError:
            raise NotFound("building needs the docker command: install Docker's client, docker-cli") from None
        if done.returncode:
            raise ShoalError(f"building {each.image} failed, so nothing was deployed")
        if _image_id(client, each.image) != before:
            changed.add(each.image)
    return frozenset(changed)


@contextmanager
def _docker_flags(client: Client) -> Iterator[list[str]]:
    """Lead `docker` through our SSH login: by itself, it would log in again and need a `docker` on the host."""
    # on Windows it would have to be a TCP port, which every user of the machine could reach
    if sys.platform == "win32" or not client.host.startswith("ssh://"):
        yield _connection(client)
        return

    def handle(local: socket.socket) -> None:
        with client.dialer.connect() as remote:
            remote.settimeout(None)
            splice(local, remote, remote.recv)

    # the usual place on macOS is too long for the path of a socket
    with (
        tempfile.TemporaryDirectory(prefix="shoal-", dir="/tmp") as folder,
        socket.create_server(f"{folder}/api", family=socket.AF_UNIX) as listener,
    ):
        threading.Thread(target=serve, args=(listener, handle), daemon=True).start()
        yield ["--host", f"unix://{folder}/api"]


def _connection(client: Client) -> list[str]:
    """Return the flags by which `docker` reaches the same daemon."""
    tls = chosen_tls(click.get_current_context().find_root().params)
    flags = ["--host", client.host]
    if tls is not None:
        flags += ["--tlsverify" if tls.verifies else "--tls", "--tlscacert", str(tls.authority)]
        flags += ["--tlscert", str(tls.certificate), "--tlskey", str(tls.key)]
    return flags


def _image_id(client: Client, image: str) -> str:
    return str((client.find(f"/images/{image}/json") or {}).get("Id", ""))
