"""Recognizes files that tools make by themselves: the one guess of the comparison.

Without it, every deployment from a laptop would stop the next job of CI. docs/reference/plans.md has these names.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable

from shoal.core.losses.listings import FileChanges, entry_for

# editors, desktops, interpreters and tests leave these behind
_LEFTOVER_NAMES = frozenset(
    {"__pycache__", ".venv", "venv", "node_modules", ".DS_Store", "Thumbs.db", "desktop.ini", ".idea", ".vscode"}
    | {".pytest_cache", ".mypy_cache", ".ruff_cache", ".tox", ".coverage", "htmlcov", ".eslintcache"}
    | {".phpunit.cache", ".phpunit.result.cache"}
)
_LEFTOVER_ENDING = re.compile(r"(\.sw[po]|~|\.pyc|\.tsbuildinfo|\.log(\.\d+)?(\.gz)?)$")
_BUILD_FOLDERS = frozenset(
    {"dist", "build", "out", "target", "bin", "obj", "vendor", "_site", "staticfiles", ".next", ".nuxt", ".output"}
    | {"tmp", ".cache", "coverage"}
)
# bundlers put a digest into these names, so each build replaces some of them by others
BUNDLE_ENDINGS = (".js", ".mjs", ".css", ".map")
_DIGEST_IN_NAME = re.compile(r"[.-](?=[\w-]*[0-9A-Z])[\w-]{8,}(?=\.[^/]*$)")


def is_leftover(path: str) -> bool:
    return bool(_LEFTOVER_ENDING.search(path)) or not _LEFTOVER_NAMES.isdisjoint(path.split("/"))


def is_in_build_folder(path: str) -> bool:
    return not _BUILD_FOLDERS.isdisjoint(path.split("/")[:-1])


def is_build_folder(entry: str) -> bool:
    """`entry`: a folder of which git has nothing. Only then is `public` the output of a site's generator."""
    return entry.endswith("/") and posixpath.basename(entry[:-1]) in (*_BUILD_FOLDERS, "public")


class Builds:
    """What a checkout has built in place of the live release's files.

    Args:
        outside_git: the live release's entries that its commit doesn't have.
        changes: from the live files to those here.
        local_paths: the files here that the commit doesn't have, and their folders.
    """

    def __init__(self, outside_git: Collection[str], changes: FileChanges, local_paths: Collection[str]) -> None:
        self._outside_git, self._local_paths = outside_git, local_paths
        added = (path for path in changes.added if path in local_paths)
        self._with_other_bundles = self._folders_of_bundles(added) & self._folders_of_bundles(changes.removed)
        self._bundle_names = set(map(_bundle_name, local_paths)) - {""}

    def have_replaced(self, path: str) -> bool:
        """Whether a live path that is absent here is the output of a build that has run here too."""
        entry = entry_for(path, self._outside_git)
        has_other_bundles = self._folder_of(path) in self._with_other_bundles
        if entry in self._local_paths and (has_other_bundles or is_build_folder(entry)):
            return True
        # a build that doesn't empty its folder leaves the bundles of earlier builds there
        return (has_other_bundles and path.endswith(BUNDLE_ENDINGS)) or _bundle_name(path) in self._bundle_names

    def _folders_of_bundles(self, paths: Iterable[str]) -> set[str]:
        return {self._folder_of(path) for path in paths if path.endswith(BUNDLE_ENDINGS)}

    def _folder_of(self, path: str) -> str:
        entry = entry_for(path, self._outside_git)
        return entry if entry.endswith("/") else posixpath.dirname(path)


def _bundle_name(path: str) -> str:
    """Return what all builds of a bundle have in common; empty for other files."""
    if not path.endswith(BUNDLE_ENDINGS):
        return ""
    name, digest_count = _DIGEST_IN_NAME.subn("*", path)
    return name if digest_count else ""
