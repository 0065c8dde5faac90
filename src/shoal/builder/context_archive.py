"""The archive with a build's context, as `POST /build` receives it and BuildKit reads it."""

from __future__ import annotations

import contextlib
import copy
import posixpath
import tarfile
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import NamedTuple

from shoal.builder.context_listing import Listing
from shoal.core.build.context_delta import SUBDIRECTORY
from shoal.core.build.ignore import IGNORE_FILE, check_docker_can_read, is_ignored, read_patterns
from shoal.engine.full_disk import refusing_clearly
from shoal.engine.images.layers.tar_headers import CheckedHeader
from shoal.engine.images.receiving import receive
from shoal.errors import InvalidArgument
from shoal.lib.user_text import lenient_text

_COMPRESSED = (b"\x1f\x8b\x08", b"BZh", b"\xfd7zXZ\0", b"\x28\xb5\x2f\xfd")
# how much of a Dockerfile or .dockerignore is read
MAX_TEXT_BYTES = 1 << 20
# sparse files are written out in full, and a header can announce any size for them
MAX_SPARSE_BYTES = 4 << 30
_FIRST_HEADER = {"comment": "context"}


class SavedContext(NamedTuple):
    """The file with a context's archive, and the digest that it was saved with."""

    path: Path
    digest: str
    # where the context is in it, if the client has put the Dockerfile apart
    subdirectory: str = ""
    listing: Listing | None = None


async def save_context(stream: AsyncIterator[bytes], path: Path) -> SavedContext:
    """Save a context's archive so that BuildKit recognises it. Raises ShoalError if the disk is full.

    BuildKit looks for an archive's first entry in its first kilobyte, where docker-py has longer headers. So plain
    archives get a short one in front, as `git archive` writes it.
    """

    async def pieces() -> AsyncIterator[bytes]:
        first = await anext(stream, b"")
        if not first.startswith(_COMPRESSED):
            yield tarfile.TarInfo.create_pax_global_header(_FIRST_HEADER)
        yield first
        async for piece in stream:
            yield piece

    with refusing_clearly(path.parent):
        return SavedContext(path, await receive(pieces(), path))


def read_build_files(path: Path, dockerfile: str) -> tuple[str | None, str]:
    """Return the texts of the Dockerfile, None if it can't be read here, and of the `.dockerignore`.

    Raises:
        InvalidArgument: the client can't have applied the latter.
    """
    dockerfile = posixpath.normpath(dockerfile)
    found: dict[str, str] = {}
    # BuildKit says what is wrong with the archive
    with contextlib.suppress(tarfile.TarError, EOFError, OSError), tarfile.open(path, tarinfo=CheckedHeader) as archive:
        for member in _members(archive):
            name = posixpath.normpath(member.name)
            if name in (IGNORE_FILE, dockerfile) and member.isreg() and (content := archive.extractfile(member)):
                data = content.read(MAX_TEXT_BYTES)
                if name == IGNORE_FILE:
                    check_docker_can_read(name, data)
                found[name] = lenient_text(data)
                if found.keys() == {IGNORE_FILE, dockerfile}:
                    break
    return found.get(dockerfile), found.get(IGNORE_FILE, "")


def hide_ignored(path: Path, dockerfile: str, ignore_text: str) -> str:
    """Leave out the Dockerfile and the `.dockerignore` if the latter excludes them.

    Clients send both in any case, because a builder needs them, and rely on it to leave them out. If there is something
    to leave out, the context is moved to a subdirectory, beside the Dockerfile, and this directory's name is returned.

    Raises:
        ShoalError: the disk is full, or the archive exceeds a limit.
    """
    dockerfile = posixpath.normpath(dockerfile)
    patterns = read_patterns(ignore_text)
    hidden = frozenset(name for name in (IGNORE_FILE, dockerfile) if is_ignored(name, patterns))
    if not hidden:
        return ""
    try:
        rearranged = path.with_name(f"{path.name}.rearranged")
        with (
            refusing_clearly(path.parent),
            tarfile.open(path, tarinfo=CheckedHeader) as archive,
            tarfile.open(rearranged, "w", pax_headers=_FIRST_HEADER) as target,
        ):
            _rearrange(archive, target, hidden, dockerfile)
    except (tarfile.TarError, EOFError, OSError):
        # BuildKit says what is wrong with the archive
        return ""
    rearranged.replace(path)
    return SUBDIRECTORY


def _members(archive: tarfile.TarFile) -> Iterator[tarfile.TarInfo]:
    """Yield the entries. The archive forgets them, since a context can have a million files.

    With `--file -`, the `docker` command ends the archive after the last file's content, without filling the block.
    """
    while True:
        try:
            member = archive.next()
        except tarfile.ReadError:
            return
        if member is None:
            return
        yield member
        _forget(archive)


def _forget(archive: tarfile.TarFile) -> None:
    archive.members.clear()  # type: ignore[attr-defined]


def _rearrange(archive: tarfile.TarFile, target: tarfile.TarFile, hidden: frozenset[str], dockerfile: str) -> None:
    # there may be nothing in it
    directory = tarfile.TarInfo(SUBDIRECTORY)
    directory.type, directory.mode = tarfile.DIRTYPE, 0o755
    target.addfile(directory)
    sparse_bytes = 0
    for member in _members(archive):
        sparse_bytes += member.size if member.issparse() else 0
        if sparse_bytes > MAX_SPARSE_BYTES:
            raise InvalidArgument(
                f"the context's sparse files exceed {MAX_SPARSE_BYTES >> 30} GiB with {member.name}; leave it out"
            )
        name = posixpath.normpath(member.name)
        # BuildKit accepts `dockerfile`, too
        if name.casefold() == dockerfile.casefold() and member.isreg():
            target.addfile(_moved(member, name), archive.extractfile(member))
        if name in hidden:
            continue
        content = archive.extractfile(member) if member.isreg() else None
        target.addfile(_moved(member, posixpath.join(SUBDIRECTORY, name)), content)
        _forget(target)


def _moved(member: tarfile.TarInfo, name: str) -> tarfile.TarInfo:
    """Return an entry under another name. A hard link's target has moved to the context's directory, too."""
    moved = copy.copy(member)
    moved.name = name
    moved.pax_headers = {key: value for key, value in member.pax_headers.items() if key not in ("path", "linkpath")}
    if member.islnk():
        moved.linkname = posixpath.join(SUBDIRECTORY, posixpath.normpath(member.linkname))
    elif member.isreg():
        # a sparse file is read as a whole
        moved.type = tarfile.REGTYPE
    return moved
