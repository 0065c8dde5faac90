"""Finds the folders in which git keeps a checkout's repository. It doesn't ask git, which may be missing or refuse."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

from shoal.core.project_files.repositories import GIT


class GitFolders(NamedTuple):
    """`own` has the index. `common` has the settings and the history, and differs from it in a linked worktree."""

    own: Path
    common: Path


def git_folders(checkout: Path) -> GitFolders | None:
    """Follow the `.git` of a folder, which may be a link, or a file that names another folder."""
    own = checkout / GIT
    if pointer := _first_line(own):
        own = checkout / pointer.removeprefix("gitdir: ")
    if not os.path.isdir(own):  # noqa: PTH112 - a Path raises an error for a folder that may not be searched
        return None
    return GitFolders(own.resolve(), (own / _first_line(own / "commondir")).resolve())


def _first_line(file: Path) -> str:
    try:
        return os.fsdecode(file.read_bytes()).partition("\n")[0].strip() if file.is_file() else ""
    except OSError:
        return ""
