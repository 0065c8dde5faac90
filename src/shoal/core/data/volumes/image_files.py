"""Decides which directories of a volume get the files of a new image (docs/adr/0024). Pure.

For example, an application shares its assets with a web server through a volume. Each directory there that is still as
the earlier image has left it follows the new one. One in which a task has added, changed or removed a file stays.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping

from shoal.model.base import Struct

# by the name of each entry that is no directory, a digest of its kind and content
Files = Mapping[str, str]


class Ledger(Struct):
    """What images have put into a volume.

    Attributes:
        owners: the mounts whose images the volume follows. A web server's own start page must not replace the assets.
        image_id: the image that it follows; empty while there is more to do for that.
        directories: the files in each, by its path in the volume.
        pending: the files of the directories that are being changed. After a crash, these have some of both.
        inode: of the volume's directory. After a restore it has another one, with other files.
    """

    owners: tuple[str, ...] = ()
    image_id: str = ""
    directories: dict[str, dict[str, str]] = {}
    pending: dict[str, dict[str, str]] = {}
    inode: int = 0


def is_untouched(ledger: Ledger, path: str, found: Files) -> bool:
    """Whether a directory has nothing but what images have put there, and lacks nothing of it."""
    before = ledger.directories.get(path, {})
    if path not in ledger.pending:
        return found == before
    after = ledger.pending[path]
    is_complete = before.keys() & after.keys() <= found.keys()
    return is_complete and all(digest in (before.get(name), after.get(name)) for name, digest in found.items())


def has_own_files(of_image: Mapping[str, Files]) -> bool:
    """An image with nothing but a `.gitkeep` at a mount point leaves that place to the tasks, and drops nothing."""
    return any(not name.startswith(".") for files in of_image.values() for name in files)


def wanted_files(found: Files, of_image: Files, *, is_overlapping: bool) -> dict[str, str]:
    """Return what an untouched directory gets. It loses nothing while a task of another image may still need it."""
    return {**found, **of_image} if is_overlapping else dict(of_image)


def mark_for(path: str, files: Files) -> bytes:
    """Return a short text that stands for a directory with these files. It begins with their number."""
    content = json.dumps([path, sorted(files.items())])
    return f"{len(files)} {hashlib.sha256(content.encode()).hexdigest()}".encode()
