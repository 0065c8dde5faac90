"""Turns a tar archive into the files of a volume, and those files into an archive."""

from __future__ import annotations

import asyncio
import io
import os
import stat
import tarfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import cast

from shoal.engine.images.layers.compression import plain_reader
from shoal.engine.images.layers.layer_paths import split_name
from shoal.engine.images.layers.unpack import unpack_whole
from shoal.engine.volumes.transfer.programs import MAX_ERROR_BYTES, started
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.rootless import mapped_owner
from shoal.lib.subprocesses import OutputPipe

PIECE_BYTES = 1 << 20
# more than the zeros with which an archive ends
END_BYTES = 16 << 10
# without the stamp, which is about this very copy
_TAR = (
    "tar --create --format=posix --numeric-owner --sparse "
    "--xattrs --xattrs-exclude=trusted.shoal.* --warning=none --file=- ."
)


def unpack_volume(
    stream: io.BufferedReader, directory: Path, replaced: Path | None, check_space: Callable[[int], None]
) -> str:
    """Fill a new directory, and return a warning if its files may lie too deep. Blocking; raises ShoalError, OSError.

    If the archive has no entry for the directory itself, that gets the owner of the one that it will replace, or else
    that of the first entry.
    """
    directory.mkdir()
    directory.chmod(0o755)
    has_owner, has_files, has_top = replaced is not None, False, False
    if replaced is not None:
        found = replaced.stat()
        os.chown(directory, found.st_uid, found.st_gid)
        directory.chmod(stat.S_IMODE(found.st_mode))

    def note(member: tarfile.TarInfo) -> None:
        nonlocal has_owner, has_files, has_top
        if not has_owner:
            os.chown(directory, *mapped_owner(member.uid, member.gid))
        has_owner, has_files = True, has_files or bool(split_name(member.name))
        has_top = has_top or not split_name(member.name)
        parts = cast("list[tuple[int, int]]", member.sparse) if member.issparse() else [(0, member.size)]
        check_space(sum(size for _, size in parts))

    unpack_whole(plain_reader(stream), directory, note)
    if not has_files:
        # what tar writes if it may not read its directory
        raise InvalidArgument("the source has no files: check its path, and that you may read it")
    return _check_depth(directory, replaced, has_top)


def _check_depth(directory: Path, replaced: Path | None, has_top: bool) -> str:
    """Refuse an archive that was packed from outside its folder, if it would hide files. `has_top`: it has `.`."""
    only, *others = directory.iterdir()
    if others or only.is_symlink() or not only.is_dir() or (replaced is not None and (replaced / only.name).is_dir()):
        return ""
    text = (
        f"all files of the source lie in the folder {only.name!r}, which the volume didn't have; "
        "if they belong at the top, unpack the archive and import that folder, or pack it with: tar -C FOLDER -c ."
    )
    hides_files = replaced is not None and any(replaced.iterdir())
    if hides_files and not has_top:
        raise InvalidArgument(f"{text}; to keep the folder, do that with the one above it")
    return text if hides_files or not has_top else ""


async def pack_volume(directory: Path, send: Callable[[bytes], Awaitable[None]], *, may_change: bool) -> bytes:
    """Send an archive except for its end, which is returned: an archive that has it looks complete to any reader."""
    async with started(_TAR.split(), directory, stdout=asyncio.subprocess.PIPE, pipesize=PIECE_BYTES) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        errors, held = asyncio.create_task(_first_errors(process.stderr)), bytearray()
        try:
            while data := await process.stdout.read(PIECE_BYTES - len(held)):
                held += data
                if len(held) == PIECE_BYTES:
                    await send(bytes(held[:-END_BYTES]))
                    del held[:-END_BYTES]
            # GNU tar exits with 1 if a file has changed while it was read
            if await process.wait() not in (0, int(may_change)):
                raise ShoalError(f"tar failed: {await errors or 'files have changed meanwhile'}")
        finally:
            errors.cancel()
            await asyncio.wait({errors})
    return bytes(held)


async def _first_errors(stream: OutputPipe) -> str:
    kept = b""
    while data := await stream.read(MAX_ERROR_BYTES):
        kept = (kept + data)[:MAX_ERROR_BYTES]
    return kept.decode(errors="replace").partition("\n")[0]
