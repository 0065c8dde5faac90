"""Decides about the files that git ignores: they stay in the checkout, unless a file names them.

Then a laptop and CI deploy the same release. With `.:/www:ro` or `COPY . .`, an ignored `db.sqlite3` is left out. An
ignored `dist` may be the site itself, so a person must decide. Paths are relative, and a slash ends a folder.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from enum import StrEnum
from fnmatch import fnmatchcase
from typing import NamedTuple

from shoal.core.losses.generated import BUNDLE_ENDINGS, is_build_folder, is_in_build_folder, is_leftover
from shoal.core.project_files.private import is_env_file_name
from shoal.core.project_files.repositories import is_git_name
from shoal.model.containers.release_sources import SourceFiles

# a build installs these by itself, but nothing does that for a mount
_INSTALLED_FOLDERS = frozenset({"node_modules", ".venv", "venv"})
_PACKAGE_FOLDERS = _INSTALLED_FOLDERS | {"vendor"}
_SCRATCH_FOLDERS = frozenset({"tmp", ".cache", "coverage"})
_OUTPUT_FOLDERS = frozenset({"dist", "build", "vendor"})


class Doubt(StrEnum):
    """Why a person must decide about a path."""

    NONE = ""
    MAY_BE_NEEDED = "may-be-needed"
    # an env file, or the file of a secret
    IS_PRIVATE = "is-private"
    IS_LIVE = "is-live"
    IS_READ_BY_GIT = "is-read-by-git"


class LeftOut(NamedTuple):
    """A path of the project that a mount or a build doesn't get, and that `x-shoal-files` doesn't omit."""

    path: str
    doubt: Doubt = Doubt.NONE
    is_of_build: bool = False


def is_own_env_file(path: str) -> bool:
    """Those of installed packages have no passwords of this project."""
    *folders, name = path.split("/")
    return is_env_file_name(name) and _PACKAGE_FOLDERS.isdisjoint(folders)


def may_be_needed(path: str, children: Iterable[str], *, is_mounted: bool) -> bool:
    """Whether a tool seems to have made it for the service. `children`: the names in a folder."""
    if is_mounted and not _INSTALLED_FOLDERS.isdisjoint(path.split("/")):
        return True
    if is_leftover(path) or not _SCRATCH_FOLDERS.isdisjoint(path.split("/")):
        return False
    if is_build_folder(path) or is_in_build_folder(path) or path.endswith(BUNDLE_ENDINGS):
        return True
    wanted = _OUTPUT_FOLDERS | _INSTALLED_FOLDERS if is_mounted else _OUTPUT_FOLDERS
    return any(name in wanted or name.endswith(BUNDLE_ENDINGS) for name in children)


def is_deployed(path: str, files: SourceFiles) -> bool:
    """Whether a list of the live release has more than leftovers at a path."""
    if is_leftover(path):
        return False
    if any(_is_within(entry, path) and not is_leftover(entry) for entry in files.digests):
        return True
    # a long list has only a folder around it
    is_unlisted = any(_is_within(path, entry) for entry in files.digests)
    outside_git = (*files.ignored, *files.untracked)
    was_outside_git = any(_is_within(path, entry) or _is_within(entry, path) for entry in outside_git)
    return is_unlisted and was_outside_git and path.rstrip("/") not in files.withheld


def _is_within(path: str, entry: str) -> bool:
    return path == entry or (entry.endswith("/") and path.startswith(entry))


class Names:
    """The patterns by which files name paths of a folder. `project`: where the project's folder is in it, if deeper."""

    def __init__(self, patterns: Collection[str], project: str = "", *, covers_all: bool = False) -> None:
        self._covers_all = covers_all
        self._patterns = [each.split("/") for each in patterns if each.strip("*./")]
        self._project = f"{project}/"

    def cover(self, path: str) -> bool:
        """Whether one names the path, or a folder around it other than the project's."""
        if self._covers_all:
            return True
        parts = path.split("/")
        for pattern in self._patterns:
            names_project = self._project.startswith("/".join(parts[: len(pattern)]) + "/")
            if len(pattern) <= len(parts) and all(map(fnmatchcase, parts, pattern)) and not names_project:
                return True
            if pattern[0] == "**" and any(fnmatchcase(part, pattern[-1]) for part in parts):
                return True
        return False

    def lead_into(self, folder: str) -> bool:
        parts = folder.split("/")
        return any(len(each) > len(parts) and all(map(fnmatchcase, parts, each)) for each in self._patterns)

    def spell_out(self, path: str) -> bool:
        """Whether one is the file's own name."""
        return path.split("/") in self._patterns

    def of_repositories(self) -> Names:
        """Keep the patterns that have a `.git` in them. Neither a folder around one nor `*` names it."""
        return Names(["/".join(each) for each in self._patterns if any(map(is_git_name, each))])
