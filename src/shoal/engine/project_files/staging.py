"""Copies of a project's files that are complete and on the disk before a rename puts them into their mount.

So one flush serves all files, and a power cut leaves none of them cut short in the mount.
"""

from __future__ import annotations

import errno
import os
import subprocess
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from shoal.engine.project_files.image_files import files_at
from shoal.engine.project_files.tree import Entry, Owner, Tree
from shoal.lib.disk.trees import remove_tree
from shoal.lib.files import make_private_directory, write_atomically
from shoal.model.base import Struct

_DEFAULT_ACL = "system.posix_acl_default"


class Prepared(Struct):
    """`files`: the signatures of all files with this `content`. `copies`: those that are staged and flushed."""

    content: str
    files: dict[str, str]
    copies: dict[str, Entry] = {}


class Staging:
    """What is prepared for one mount, in Shoal's own data, where no service sees it. All methods raise OSError."""

    def __init__(self, data_root: Path, key: str) -> None:
        self._directory = _root(data_root) / key
        self._record = self._directory / "record"
        self._files = self._directory / "files"
        self.tree = Tree(self._files)

    def take(self, content: str) -> Prepared | None:
        """Return what is prepared for this content, or make room. Until `keep`, a crash makes the copies worthless."""
        with suppress(FileNotFoundError, msgspec.DecodeError):
            prepared = msgspec.msgpack.decode(self._record.read_bytes(), type=Prepared)
            self._record.unlink()
            if prepared.content == content:
                return prepared
        self.discard()
        for directory in (*reversed(self._directory.parents[:2]), self._directory):
            make_private_directory(directory)
        return None

    def copy_everything(self, content: str, origin: Path, owner: Owner) -> Prepared:
        """Begin a first fill. `cp` is quicker than Python, and runs while the files are hashed."""
        command = ["cp", "-RPT", "--", str(origin), str(self._files)]
        with subprocess.Popen(command, umask=0, stderr=subprocess.DEVNULL) as copying:
            listing = files_at(origin)
        is_usable = copying.returncode == 0 and listing.is_exact and self._give_all(owner)
        if not is_usable:
            # the files are then copied one by one, which reports a lasting error
            remove_tree(self._files)
            return Prepared(content=content, files=listing.files)
        self.tree.flush()
        copies = {path: (text, owner) for path, text in listing.files.items()}
        return Prepared(content=content, files=listing.files, copies=copies)

    def _give_all(self, owner: Owner) -> bool:
        """Give all copies to an owner, and return whether that has worked."""
        status = self._files.lstat()
        if (status.st_uid, status.st_gid) == owner:
            return True
        # the plus signs say that these are numbers, not names
        command = ["chown", "-RPh", f"+{owner[0]}:+{owner[1]}", "--", str(self._files)]
        return subprocess.run(command, stderr=subprocess.DEVNULL, check=False).returncode == 0

    def keep(self, prepared: Prepared) -> None:
        write_atomically(self._record, msgspec.msgpack.encode(prepared))

    def discard(self) -> None:
        remove_tree(self._directory)

    def can_serve(self, source: Path) -> bool:
        """Whether a rename can bring files from here to `source`, with the rights that they would have got there."""
        folder = next(path for path in (source, *source.parents) if path.is_dir())
        with suppress(OSError):
            if _DEFAULT_ACL in os.listxattr(folder):
                return False
        # the kernel compares the mounts before it looks for the file
        try:
            (self._directory / "missing").rename(folder / "missing")
        except OSError as error:
            return error.errno != errno.EXDEV
        return True


def stage(tree: Tree, entries: Mapping[str, Entry], copies: Mapping[str, Entry], origin: Path) -> None:
    """Give a tree that has these `copies` all the entries, and flush what is new."""
    for path in entries.keys() & copies.keys():
        if entries[path] != copies[path]:
            tree.give(path, entries[path][1])
    lacking = {path: entry for path, entry in entries.items() if path not in copies}
    if lacking:
        tree.create(lacking, origin)
        tree.flush()


def discard_all_staged(data_root: Path) -> None:
    """Remove what was prepared for tasks that never started. A task that still starts makes its copies again."""
    # no reason for a daemon not to start
    with suppress(OSError):
        remove_tree(_root(data_root))


def _root(data_root: Path) -> Path:
    return data_root / "project-files" / "staged"
