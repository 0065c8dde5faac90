"""Sends the files of a mount to the swarm as an image, with the transport of build contexts."""

from __future__ import annotations

import hashlib
import re
import tarfile
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import click
import msgspec

from shoal.cli.stacks.build_context import content_parts, entry_header, padding_after
from shoal.cli.stacks.direct_build import send_difference
from shoal.cli.stacks.project_files.scanning import Scan, link_text
from shoal.cli.stacks.state import CurrentStack
from shoal.client.connection import Client
from shoal.client.exchange import Body
from shoal.core.build.context_delta import HEADER, MEDIA_TYPE, Part
from shoal.core.project_files.signatures import FOLDER, MAX_BYTES, MAX_FILES, content_of, mode_of
from shoal.errors import ShoalError
from shoal.lib.json_types import Json
from shoal.model.base import replace
from shoal.model.containers.project_files import IMAGE_PATH, LABEL_PREFIX, SentFiles, sent_files

TOO_LARGE = f"it exceeds {MAX_FILES:,} files or {MAX_BYTES >> 30} GiB"


class Upload(NamedTuple):
    """The files of a mount, and where they go: the name of each service, with its target."""

    scan: Scan
    files: SentFiles
    users: list[tuple[str, str]]


class MountContent(NamedTuple):
    """What a deployment gives a mount, by paths in it.

    `signatures`: None if its files stay as they were deployed. `forced`: the only paths of a writable mount that are
    sent although git ignores them. `is_emptied`: it is missing here, and had files.
    """

    signatures: Mapping[str, str] | None
    forced: Sequence[str] | None = None
    winners: Mapping[str, str] = {}
    is_emptied: bool = False


def deployed_files(current: CurrentStack, name: str) -> list[SentFiles]:
    """Return what the stack's services have of the mount with this name in the project."""
    containers = (each["Spec"]["TaskTemplate"]["ContainerSpec"] for each in current.by_kind["service"].values())
    return [
        files for each in containers for files in sent_files(each.get("Labels") or {}).values() if files.name == name
    ]


def send_files(current: CurrentStack, stack: str, services: dict[str, Json], upload: Upload, *, is_plan: bool) -> None:
    """Send what the swarm lacks, and name it in the labels of the services."""
    client, files = current.client, upload.files
    same = (each for each in deployed_files(current, files.name) if each.content == files.content)
    # the same content from a colleague's checkout restarts nothing
    known = next((each for each in same if each.image in current.shared_images or not upload.scan.files), None)
    if known is None and not is_plan:
        count = sum(content_of(each) != FOLDER for each in upload.scan.files.values())
        click.echo(f"Sending {shown(files.name)}{f' ({count:,} files)' if count > 1 else ''}")
        files = replace(files, image=_upload(client, stack, upload))
    for name, target in upload.users:
        labels = services[name]["TaskTemplate"]["ContainerSpec"].setdefault("Labels", {})
        labels[LABEL_PREFIX + target] = msgspec.json.encode(known or files).decode()


def shown(name: str, path: str = "") -> str:
    """Return a path as a Compose file has it."""
    parts = [each for each in (name, path) if each not in ("", ".")]
    return "/".join(parts if name.partition("/")[0] == ".." else [".", *parts])


def _upload(client: Client, stack: str, upload: Upload) -> str:
    name = upload.files.name
    prefix = re.sub(r"[^a-z0-9]+", lambda gap: gap[0][0], stack.lower()).strip("-_.")
    repository, answers = f"{prefix}-files-{hashlib.sha256(name.encode()).hexdigest()[:8]}", []

    def post(body: Body) -> None:
        query = {"t": repository, "kept": repository}
        with client.stream("POST", "/shoal/build/files", query, body, {"Content-Type": MEDIA_TYPE}) as response:
            answers.append(msgspec.json.decode(response.read()))

    send_difference(client, repository, partial(_archive_parts, upload.scan), post)
    return str(answers[0]["Image"])


def _archive_parts(scan: Scan) -> Iterator[Part]:
    # web servers and caches tell a changed file by its time, and a checkout's own times are arbitrary
    now = int(time.time())
    try:
        for path, text in scan.files.items():
            file, name, mode = scan.root / path, f"{IMAGE_PATH}/{path}".rstrip("/"), mode_of(text)
            if content_of(text) == FOLDER:
                yield HEADER, entry_header(name, tarfile.DIRTYPE, mode, 0, now)
            elif file.is_symlink():
                yield HEADER, entry_header(name, tarfile.SYMTYPE, mode, 0, now, link_text(file))
            else:
                size, digest = 0 if path in scan.left_out else file.stat().st_size, hashlib.sha256()
                yield HEADER, entry_header(name, tarfile.REGTYPE, mode, size, now)
                for part in content_parts(str(file), size):
                    digest.update(part[1])
                    yield part
                if digest.hexdigest()[:32] not in text:
                    raise ShoalError(f"{file} changed while it was read: run the command again")
                yield HEADER, padding_after(size)
    except OSError as error:
        raise ShoalError(f"cannot read {error.filename}: {error.strerror}") from None
    yield HEADER, bytes(2 * tarfile.BLOCKSIZE)
