"""Reads the files and folders that a user has named, up to a limit."""

from __future__ import annotations

from pathlib import Path
from typing import BinaryIO

from shoal.errors import InvalidArgument
from shoal.lib.user_text import decode_text

MAX_FILE_BYTES = 4 << 20
# folders are read recursively, and Python's stack ends at 1,000 calls
MAX_FOLDER_DEPTH = 256


def read_limited(stream: BinaryIO, origin: str) -> bytes:
    """Read to the end. Raises OSError, and InvalidArgument, which names `origin`, if there is too much."""
    # pipes and devices have no size to ask for
    content = stream.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise InvalidArgument(
            f"{origin}: the file is larger than {MAX_FILE_BYTES >> 20} MiB; check that it is the right one, or split it"
        )
    return content


def read_user_bytes(path: str | Path, origin: str = "") -> bytes:
    """Return a file's content. Raises InvalidArgument, which calls the file `origin`, by default its path."""
    try:
        with Path(path).open("rb") as stream:
            return read_limited(stream, origin or str(path))
    except OSError as error:
        raise InvalidArgument(f"{origin or path}: {error.strerror}") from error


def read_user_text(path: str | Path, origin: str = "") -> str:
    """Return a file's text. Raises like `read_user_bytes`."""
    return decode_text(read_user_bytes(path, origin), origin or str(path))


def check_depth(root: str | Path, path: str) -> None:
    """Raise InvalidArgument if a path, with slashes, is too far below the folder that is being read."""
    if path.count("/") >= MAX_FOLDER_DEPTH:
        top = Path(root, path.partition("/")[0])
        raise InvalidArgument(
            f"{top} has folders more than {MAX_FOLDER_DEPTH} levels deep: remove them, or leave it out"
        )
