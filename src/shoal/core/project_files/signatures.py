"""A signature stands for a file, a folder or a link: its kind and content, and then its mode.

For example, `d:755` is a folder, and `f` with 32 digits of a hash and `:644` is a file.
"""

from __future__ import annotations

import hashlib
import posixpath
import stat
import zlib
from collections.abc import Mapping

BUCKET_COUNT = 256
FOLDER = "d"
LINK = "l"
MAX_FILES, MAX_BYTES = 100_000, 2 << 30
EMPTY_DIGEST = hashlib.sha256().hexdigest()


def signature(mode: int, digest: str = "") -> str:
    """`digest`: the SHA-256 of a file's content, or of a link's text."""
    if stat.S_ISLNK(mode):
        return f"{LINK}{digest[:32]}:777"
    # whether the group may write depends on a user's umask, but `chmod 777` is meant
    permissions = mode & (0o777 if mode & stat.S_IWOTH else 0o755)
    if stat.S_ISDIR(mode):
        return f"{FOLDER}:{permissions:o}"
    return f"f{digest[:32]}:{permissions:o}"


def content_of(text: str | None) -> str | None:
    return None if text is None else text.partition(":")[0]


def mode_of(text: str) -> int:
    return int(text.partition(":")[2], 8)


def digest_of(files: Mapping[str, str]) -> str:
    return hashlib.sha256("\0".join(f"{path}\0{files[path]}" for path in sorted(files)).encode()).hexdigest()[:20]


def bucket_of(path: str) -> int:
    return zlib.crc32(path.encode()) % BUCKET_COUNT


def buckets_of(files: Mapping[str, str]) -> list[dict[str, str]]:
    """Split a list of files, so that two sides find their differences without sending all of it."""
    buckets: list[dict[str, str]] = [{} for _ in range(BUCKET_COUNT)]
    for path, text in files.items():
        buckets[bucket_of(path)][path] = text
    return buckets


def leads_outside(path: str, link: str) -> bool:
    """Whether the text of the link at a path names something outside the folder."""
    return posixpath.normpath(posixpath.join(posixpath.dirname(path), link)).partition("/")[0] in ("", "..")
