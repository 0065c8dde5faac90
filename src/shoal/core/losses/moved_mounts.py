"""Finds what production has of a mount whose name is new.

A commit renames `./site` to `./public`, or mounts `.` in its place. That removes no file, so `site/local.php`, which
git ignores, must not vanish with the old name.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Collection, Mapping
from functools import partial
from typing import TypeVar

from shoal.core.losses.listings import entry_for, with_folders
from shoal.model.containers.release_sources import SourceFiles

_Value = TypeVar("_Value")


def files_before_move(name: str, paths: Collection[str], retired: Mapping[str, SourceFiles]) -> SourceFiles | None:
    """`paths`: of the files that the mount has here. `retired`: the deployed mounts that no service would have."""
    parts: list[tuple[SourceFiles, Callable[[str], str]]] = []
    for old_name, files in retired.items():
        if _is_within(old_name, name) or _is_within(name, old_name):
            parts.append((files, partial(_if_within, name)))
        elif _is_renamed(old_name, name, files, paths):
            parts.append((files, partial(_renamed, old_name, name)))
    if not parts:
        return None

    def gathered(field: Callable[[SourceFiles], Mapping[str, _Value]]) -> dict[str, _Value]:
        return {move(path): value for files, move in parts for path, value in field(files).items() if move(path)}

    return SourceFiles(
        digests=gathered(lambda files: files.digests),
        ignored=tuple(gathered(lambda files: dict.fromkeys(files.ignored))),
        untracked=tuple(gathered(lambda files: dict.fromkeys(files.untracked))),
        edits=gathered(lambda files: files.edits),
        unfetched=gathered(lambda files: files.unfetched),
        submodules=gathered(lambda files: files.submodules),
        file_counts=gathered(lambda files: files.file_counts),
    )


def _is_within(path: str, folder: str) -> bool:
    if folder == ".":
        return not f"{path}/".startswith("../")
    return f"{path}/".startswith(f"{folder}/")


def _if_within(name: str, path: str) -> str:
    """A folder around the mount stands for all of the mount."""
    if path.endswith("/") and name.startswith(path):
        return f"{name}/"
    return path if _is_within(path, name) else ""


def _renamed(old_name: str, name: str, path: str) -> str:
    moved = posixpath.normpath(posixpath.join(name, posixpath.relpath(f"/{path}", f"/{old_name}")))
    return f"{moved}/" if path.endswith("/") else moved


def _is_renamed(old_name: str, name: str, files: SourceFiles, paths: Collection[str]) -> bool:
    """Like git, this takes it for the same folder if most of the committed files are there again."""
    outside_git, present = {*files.ignored, *files.untracked}, with_folders(paths)
    committed = [path for path in files.digests if not entry_for(path, outside_git)]
    found_count = sum(_renamed(old_name, name, path) in present for path in committed)
    return 2 * found_count > len(committed)
