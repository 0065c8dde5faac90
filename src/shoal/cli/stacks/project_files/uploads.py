"""Sends the files of a mount to the swarm as an image, with the transport of build contexts.

The swarm already knows how to bring an image to the nodes that need it. A label of the container names that image and
the digest of the files, so new files make a new release, and a rollback finds the old ones.
"""

from __future__ import annotations

import hashlib
import re
import tarfile
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import click
import msgspec

from shoal.cli.stacks.build_context import content_parts, entry_header, padding_after
from shoal.cli.stacks.direct_build import send_difference
from shoal.cli.stacks.git.view import link_text
from shoal.cli.stacks.project_files.scanning import Scan
from shoal.cli.stacks.state import CurrentStack
from shoal.client.connection import Client
from shoal.client.exchange import Body
from shoal.core.build.context_delta import HEADER, MEDIA_TYPE, Part
from shoal.core.project_files.signatures import FOLDER, LINK, MAX_BYTES, MAX_FILES, content_of, mode_of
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
    sent although git ignores them. `is_emptied`: it is missing here, and had files. The rest is as in `Scan`.
    """

    signatures: Mapping[str, str] | None
    forced: Sequence[str] | None = None
    winners: Mapping[str, str] = {}
    is_emptied: bool = False
    withheld: Mapping[str, str] = {}
    mount_points: Collection[str] = ()


def deployed_files(current: CurrentStack, name: str) -> list[SentFiles]:
    """Return what the stack's services have of the mount with this name in the project."""
    found = []
    for service in current.by_kind["service"].values():
        labels = service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Labels") or {}
        found += [files for files in sent_files(labels).values() if files.name == name]
    return found


def send_files(current: CurrentStack, stack: str, services: dict[str, Json], upload: Upload, *, is_plan: bool) -> None:
    """Send what the swarm lacks, and name it in the labels of the services."""
    client, files = current.client, upload.files
    known = _already_sent(current, upload)
    if known is None and not is_plan:
        count = sum(content_of(text) != FOLDER for text in upload.scan.files.values())
        amount = f" ({count:,} files)" if count > 1 else ""
        click.echo(f"Sending {shown(files.name)}{amount}")
        files = replace(files, image=_upload(client, stack, upload))
    for name, target in upload.users:
        labels = services[name]["TaskTemplate"]["ContainerSpec"].setdefault("Labels", {})
        labels[LABEL_PREFIX + target] = msgspec.json.encode(known or files).decode()


def _already_sent(current: CurrentStack, upload: Upload) -> SentFiles | None:
    """Return deployed files with the same content, so that a colleague's checkout restarts nothing."""
    for deployed in deployed_files(current, upload.files.name):
        if deployed.content != upload.files.content:
            continue
        # if no node has their image any more, they are sent again, provided that this checkout has them
        if deployed.image in current.shared_images or not upload.scan.files:
            return deployed
    return None


def shown(name: str, path: str = "") -> str:
    """Return a path as a Compose file has it."""
    parts = [part for part in (name, path) if part not in ("", ".")]
    if name.partition("/")[0] != "..":
        parts.insert(0, ".")
    return "/".join(parts)


def _upload(client: Client, stack: str, upload: Upload) -> str:
    """Send the files, and return the name of the image that has them."""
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
    """Yield a tar archive of the scanned files. Raises ShoalError if one has changed since the scan."""
    # web servers and caches tell a changed file by its time, and a checkout's own times are arbitrary
    now = int(time.time())
    try:
        for path, text in scan.files.items():
            file, name, mode = scan.root / path, f"{IMAGE_PATH}/{path}".rstrip("/"), mode_of(text)
            if content_of(text) == FOLDER:
                yield HEADER, entry_header(name, tarfile.DIRTYPE, mode, 0, now)
            elif text.startswith(LINK):
                yield HEADER, entry_header(name, tarfile.SYMTYPE, mode, 0, now, link_text(file))
            else:
                size = 0 if path in scan.left_out else file.stat().st_size
                digest = hashlib.sha256()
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
