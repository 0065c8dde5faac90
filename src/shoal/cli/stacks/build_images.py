"""Builds the images of a stack before it is deployed: directly, or with the `docker` command if that takes buildx."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import click

from shoal.cli.daemon_address import chosen_tls
from shoal.cli.token_variable import TOKEN_VARIABLE
from shoal.client.connection import Client, RemoteError
from shoal.client.local_listener import serve, splice
from shoal.compose.builds import ImageBuild, as_one_build, equal_builds
from shoal.compose.loading.paths import is_remote
from shoal.errors import NotFound, ShoalError
from shoal.language.image_reference import parse_reference
from shoal.language.stack_labels import DEPLOYMENT_HEADER


def build_images(client: Client, builds: Iterable[ImageBuild]) -> None:
    """Build images one after the other.

    Raises:
        NotFound: a build needs a `docker` command with buildx, and there is none.
        ShoalError: a build failed; its output says why.
    """
    for group in equal_builds(builds):
        _build_unless_known(client, group)


def _build_unless_known(client: Client, group: list[ImageBuild]) -> None:
    # most deployments build nothing
    from shoal.cli.stacks.build_inputs import BuildOffer

    offer = BuildOffer(client, as_one_build(group))
    if offer.is_taken():
        for build in group:
            click.echo(f"Using {build.image} for service {build.service}: it was built from the same files")
        return
    for build in group:
        click.echo(f"Building {build.image} for service {build.service}")
    offer.note_result(_build(client, as_one_build(group)))


def _build(client: Client, build: ImageBuild) -> str:
    """Return the image's id. Build directly, unless the build or the user needs buildx."""
    from shoal.cli.stacks.direct_build import build_directly, flags_for_buildx

    special = flags_for_buildx(build)
    # a build without that cache only takes longer
    needed = [flag for flag in special if flag != "--cache-from"]
    is_asked_for = os.environ.get("DOCKER_BUILDKIT") == "1" or "BUILDX_BUILDER" in os.environ
    # `docker` reaches a private repository with the user's own keys
    fetches_context = is_remote(build.context) and shutil.which("docker") is not None
    if fetches_context or ((special or is_asked_for) and _can_use_buildx()):
        return _build_with_docker(client, build)
    if needed:
        raise NotFound(
            f"service {build.service}: a build with {', '.join(needed)} needs buildx, so nothing was deployed: install "
            "docker with docker-buildx, and don't set DOCKER_BUILDKIT=0; a token needs --role admin and "
            "DOCKER_BUILDKIT=1"
        )
    return build_directly(client, build)


def _docker_variables() -> dict[str, str]:
    variables = dict(os.environ)
    if TOKEN_VARIABLE in variables:
        # BuildKit's own protocol could give an image any name
        variables.setdefault("DOCKER_BUILDKIT", "0")
    return variables


def _can_use_buildx() -> bool:
    docker = shutil.which("docker")
    if docker is None or _docker_variables().get("DOCKER_BUILDKIT") == "0":
        return False
    return subprocess.run([docker, "buildx", "version"], input=b"", capture_output=True, check=False).returncode == 0


def _build_with_docker(client: Client, build: ImageBuild) -> str:
    """Return the image's id, since another build may take its tag at any time."""
    from shoal.cli.stacks.build_staging import docker_arguments
    from shoal.cli.stacks.direct_build import check_ignore_files

    check_ignore_files(build)
    try:
        with _docker_flags(client) as flags, tempfile.TemporaryDirectory(prefix="shoal-") as folder:
            id_file = Path(folder, "image-id")
            command = ["docker", *flags, "build", f"--iidfile={id_file}", *docker_arguments(build, Path(folder))]
            # `stack run` keeps the standard streams for its command
            done = subprocess.run(
                command,
                input=build.dockerfile.encode(),
                stdout=sys.stderr if sys.stdout is sys.stderr else None,
                env=_docker_variables() | build.variables,
                check=False,
            )
            image_id = id_file.read_text().strip() if id_file.exists() else ""
    except FileNotFoundError:
        raise NotFound(
            "building on this version of shoald needs the docker command: upgrade the node, or install that command"
        ) from None
    if done.returncode:
        raise ShoalError(f"building {build.image} failed, so nothing was deployed")
    _claim_tags(client, build)
    return image_id


def _claim_tags(client: Client, build: ImageBuild) -> None:
    """Tell the node that these are a deployment's builds, which `docker build` has no way to say."""
    for tag in build.flags()["--tag"]:
        reference = parse_reference(tag).with_default_tag()
        # a token may build, but not tag
        with suppress(RemoteError):
            query = {"repo": reference.name, "tag": reference.tag}
            client.post(f"/images/{tag}/tag", query=query, headers={DEPLOYMENT_HEADER: "build"})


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
