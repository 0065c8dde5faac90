"""Builds an image without the `docker` command, and sends only the files that the node lacks.

The node keeps the last context of each service, and tells the digests of its pieces. After a change of one file in a
large project, little more than that file travels.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterable
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple

import click

from shoal.cli.registry_logins import read_logins
from shoal.cli.stacks.build_context import archive_parts, ignore_file, read_rules
from shoal.cli.stacks.git.view import GitView, followed
from shoal.cli.windows import local_path
from shoal.client.connection import Client, Headers, Query, RemoteError
from shoal.client.exchange import Body
from shoal.compose.builds import ImageBuild
from shoal.compose.loading.paths import is_remote
from shoal.core.build.context_delta import MEDIA_TYPE, Part, encode_delta
from shoal.core.build.ignore import IgnoreRules, check_docker_can_read
from shoal.core.build.inputs import pulled_images
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.image_reference import parse_reference
from shoal.language.stack_labels import DEPLOYMENT_HEADER
from shoal.language.values import parse_bytes
from shoal.lib.user_files import read_user_bytes
from shoal.lib.user_text import decode_text

# Another build may replace the node's copy meanwhile. The last attempt relies on none.
ATTEMPTS = 3
_TEXTS = {"--target": "target", "--network": "networkmode", "--platform": "platform"}
_SWITCHES = {"--no-cache": "nocache", "--pull": "pull"}
_OTHERS = ("--tag", "--file", "--build-arg", "--label", "--add-host", "--shm-size")


class LocalBuild(NamedTuple):
    context: Path
    dockerfile: str
    rules: IgnoreRules
    view: GitView


def flags_for_buildx(build: ImageBuild) -> list[str]:
    """Return the flags of a build that `POST /build` has no parameter for."""
    flags = build.flags()
    found = [flag for flag in flags if flag not in (*_TEXTS, *_SWITCHES, *_OTHERS)]
    if any("," in platform for platform in flags.get("--platform", ())):
        found.append("--platform with several values")
    if any(host.endswith(":host-gateway") for host in flags.get("--add-host", ())):
        found.append("--add-host with host-gateway")
    if build.dockerfile and is_remote(build.context):
        found.append("dockerfile_inline with a remote context")
    return found


def build_directly(client: Client, build: ImageBuild) -> str:
    """Build an image, and return its id. Raises ShoalError."""
    logins, named = read_logins(), build.flags().get("--file", [""])[0]
    arguments = logins.proxy_arguments(client.host) | build_arguments(build)
    query = {**_query(build), "buildargs": arguments}
    if is_remote(build.context):
        query = {**query, "remote": build.context, "dockerfile": named}
        # nothing here tells its base images, so it gets no logins
        return _post(client, build, query, b"", {})
    context, dockerfile, rules, view = read_local_build(build)
    headers = {"Content-Type": MEDIA_TYPE, **logins.build_headers(pulled_images(dockerfile, arguments))}
    # without the tag, which may be another for each commit
    kept = f"{parse_reference(build.image).name} {build.service}"
    image_ids: list[str] = []

    def post(body: Body) -> None:
        image_ids.append(_post(client, build, {**query, "kept": kept}, body, headers))

    send_difference(client, kept, partial(archive_parts, context, dockerfile.encode(), rules, view), post)
    return image_ids[-1]


def read_local_build(build: ImageBuild) -> LocalBuild:
    """Raises InvalidArgument."""
    context = followed(Path(local_path(build.context)))
    if not context.is_dir():
        raise InvalidArgument(f"service {build.service}: build: {context} is no folder: correct the context")
    try:
        file = None if build.dockerfile else _dockerfile(context, build.flags().get("--file", [""])[0])
        dockerfile = decode_text(followed(file).read_bytes(), str(file)) if file else build.dockerfile
        rules = read_rules(context, file).without(build.left_out.get(build.context, ()))
        return LocalBuild(context.resolve(), dockerfile, rules, GitView(context))
    except OSError as error:
        raise InvalidArgument(
            f"service {build.service}: build: cannot read {error.filename}: {error.strerror}"
        ) from None


def check_ignore_files(build: ImageBuild) -> None:
    """For a build whose contexts `docker` sends. Raises InvalidArgument."""
    flags = build.flags()
    others = [value.partition("=")[2] for value in flags.get("--build-context", ())]
    for context in (each for each in (build.context, *others) if not is_remote(each)):
        root, dockerfile = Path(local_path(context)), None
        if context == build.context and not build.dockerfile:
            dockerfile = Path(local_path(flags.get("--file", [f"{context}/Dockerfile"])[0]))
        if (file := ignore_file(root, dockerfile)) is not None:
            check_docker_can_read(str(file), read_user_bytes(file))


def send_difference(
    client: Client, kept: str, parts: Callable[[], Iterable[Part]], post: Callable[[Body], None]
) -> None:
    """Post an archive without what the node has kept of the last one."""
    for attempts_left in reversed(range(ATTEMPTS)):
        digests = _known_digests(client, kept) if attempts_left else b""
        try:
            post(encode_delta(parts(), digests))
            break
        except RemoteError as error:
            if error.http_status != HTTPStatus.CONFLICT or not attempts_left:
                raise


def _dockerfile(context: Path, named: str) -> Path:
    file = Path(local_path(named)) if named else context / "Dockerfile"
    in_lower_case = file.with_name("dockerfile")
    if file.name == "Dockerfile" and not file.exists() and in_lower_case.exists():
        return in_lower_case
    return file


def build_arguments(build: ImageBuild) -> dict[str, str]:
    """One without a value comes from the environment, as `SOURCE_DATE_EPOCH` does by itself."""
    arguments = {}
    for text in ("SOURCE_DATE_EPOCH", *build.flags().get("--build-arg", ())):
        name, has_value, value = text.partition("=")
        if has_value:
            arguments[name] = value
        elif name in os.environ:
            arguments[name] = os.environ[name]
    return arguments


def _query(build: ImageBuild) -> Query:
    flags = build.flags()
    return {
        "t": tuple(flags["--tag"]),
        "platform": os.environ.get("DOCKER_DEFAULT_PLATFORM"),
        "labels": dict(label.split("=", 1) for label in flags.get("--label", ())),
        "extrahosts": tuple(flags.get("--add-host", ())),
        "shmsize": parse_bytes(flags["--shm-size"][0]) if "--shm-size" in flags else None,
        **{name: flags[flag][0] for flag, name in _TEXTS.items() if flag in flags},
        **{name: True for flag, name in _SWITCHES.items() if flag in flags},
    }


def _known_digests(client: Client, kept: str) -> bytes:
    """Return the digests of the pieces that the node has kept."""
    with client.stream("GET", "/shoal/build/pieces", {"kept": kept}) as response:
        return response.read()


def _post(client: Client, build: ImageBuild, query: Query, body: Body, headers: Headers) -> str:
    image_id, failure = "", "the daemon has ended the build without an image"
    with client.stream("POST", "/build", query, body, {**headers, DEPLOYMENT_HEADER: "build"}) as response:
        for line in map(json.loads, response.body):
            click.echo(line.get("stream", ""), nl=False)
            if "aux" in line:
                image_id, failure = line["aux"]["ID"], ""
            elif "error" in line:
                failure = line["error"]
    if failure:
        raise ShoalError(f"building {build.image} failed, so nothing was deployed: {failure}")
    return image_id
