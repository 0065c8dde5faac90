"""Finds the folders in which git keeps a checkout's repository. It doesn't ask git, which may be missing or refuse."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from shoal.core.project_files.repositories import GIT, is_head


class GitFolders(NamedTuple):
    """`own` has the index. `common` has the settings and the history, and differs from it in a linked worktree."""

    own: Path
    common: Path


def repository_at(folder: Path) -> GitFolders | None:
    """Recognize a repository by its content, whatever its name is, also if an archive has lost its empty folders."""
    head = folder / "HEAD"
    # unlike a Path, os.path raises no error for a folder that may not be searched
    if not os.path.islink(head) and not is_head(_first_line(head)):  # noqa: PTH114
        return None
    common = folder / _first_line(folder / "commondir")
    if not (os.path.isdir(common / "objects") or os.path.isfile(common / "config")):  # noqa: PTH112, PTH113
        return None
    return GitFolders(folder.resolve(), common.resolve())


def git_folders(checkout: Path) -> GitFolders | None:
    """Follow the `.git` of a folder, which may be a link, or a file that names another folder.

    Return only a repository that git can use.
    """
    pointer = _first_line(checkout / GIT)
    found = repository_at(checkout / (pointer.removeprefix("gitdir: ") or GIT))
    if found is not None and (found.common / "objects").is_dir() and (found.common / "refs").is_dir():
        return found
    return None


def _first_line(file: Path) -> str:
    try:
        if not file.is_file():
            return ""
        return os.fsdecode(file.read_bytes()).partition("\n")[0].strip()
    except OSError:
        return ""
