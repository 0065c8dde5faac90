"""Decides which files of a volume a new image replaces or adds (docs/adr/0024). Pure.

For example, an application shares its assets with a web server through a volume, and writes a sitemap there. A new
image replaces the assets that are still as an image has left them, and adds its new ones. The sitemap stays, and so
does an asset that the new image no longer has.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Mapping
from enum import Enum, auto

from shoal.model.base import Struct

# by the name of each entry that is no directory, a digest of its kind and content
Files = Mapping[str, str]


class Ledger(Struct):
    """What images have put into a volume.

    Attributes:
        owners: the mounts whose images the volume follows. A web server's own start page must not replace the assets.
        image_id: the image that it follows; empty while there is more to do for that.
        directories: the files of that image in each, by its path in the volume.
        is_changing: some files may be those of the next image already.
        inode: of the volume's directory. After a restore it has another one, with other files.
        has_marks: its files have their marks, which they lack under 0.9.
    """

    owners: tuple[str, ...] = ()
    image_id: str = ""
    directories: dict[str, dict[str, str]] = {}
    is_changing: bool = False
    inode: int = 0
    has_marks: bool = False


class Step(Enum):
    NONE = auto()
    ADD = auto()
    REPLACE = auto()
    # what a task has done there stays, and hides the image's file
    HIDDEN = auto()


def step_for(found: str, wanted: str, *, earlier: str, marked: str) -> Step:
    """Decide about one file by its digests, each of which is empty if there is none.

    `earlier`: of the last image's file. `marked`: of the one that some image has put there.
    """
    if found == wanted:
        return Step.NONE
    if not found:
        return Step.HIDDEN if earlier else Step.ADD
    return Step.REPLACE if found in (earlier, marked) else Step.HIDDEN


def changed_names(earlier: Files, wanted: Files) -> Collection[str]:
    return sorted(name for name, digest in wanted.items() if earlier.get(name) != digest)


def directory_mark_for(path: str, files: Files) -> bytes:
    """Return what stands for a directory with these files in the snapshots of 0.9. It begins with their number."""
    content = json.dumps([path, sorted(files.items())])
    return f"{len(files)} {hashlib.sha256(content.encode()).hexdigest()}".encode()
