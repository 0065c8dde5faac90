"""Keeps a project's env files and the files of its secrets out of its mounted folders.

With `.:/www:ro`, every visitor could download `.env`. But an application may read that file, so one that production
has is neither sent again nor taken away before `x-shoal-files` says which.
"""

from __future__ import annotations

import contextlib
import posixpath
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from shoal.cli.stacks.git.view import followed
from shoal.cli.stacks.project_files.left_out import choice_line
from shoal.cli.stacks.project_files.scanning import OMITTED, PRIVATE
from shoal.cli.stacks.project_files.uploads import MountContent, shown
from shoal.cli.windows import local_path
from shoal.compose.file_choices import OMIT, SEND
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.project_files.private import is_env_file_name, may_have_file
from shoal.model.deployments import LiveRelease
from shoal.model.stacks.effects import Effect, Kind


def private_files(project: Project) -> set[Path]:
    """Return the real paths of the env files and the files of secrets."""
    names = set(project.private_files)
    with contextlib.suppress(OSError):
        # those of other stages, and of backups, are read by other commands
        beside = Path(local_path(project.directory)).iterdir()
        names.update(posixpath.join(project.directory, file.name) for file in beside if is_env_file_name(file.name))
    return {file for file in map(real_path, names) if file.exists() and not file.is_dir()}


def withheld_files(project: Project, stack: Stack, sending: Collection[str]) -> dict[Path, str]:
    """Return the reasons by real path. `sending`: the choices that let a private file into this kind of mount."""
    found = dict.fromkeys(private_files(project), PRIVATE)
    for path, choice in stack.file_choices.items():
        if choice in sending:
            found.pop(real_path(path), None)
    return found | {real_path(path): OMITTED for path, choice in stack.file_choices.items() if choice == OMIT}


def real_path(path: str) -> Path:
    file = Path(local_path(path)).expanduser()
    try:
        return followed(file).resolve()
    except (OSError, RuntimeError):
        # links in a circle lead to no content
        return file


def private_file_effects(
    mounts: Mapping[str, MountContent], deployed_mounts: Collection[str], live: LiveRelease
) -> list[Effect]:
    """Return an obstacle and a caution for the private files about which the user hasn't decided."""
    is_live: dict[str, bool] = {}
    for name, content in mounts.items():
        for path in (path for path, why in content.withheld.items() if why == PRIVATE):
            file = posixpath.normpath(posixpath.join(name, path))
            is_live[file] = is_live.get(file, False) or may_have_file(live, name, file, deployed_mounts)
    refusal = (
        "the live release has this in a mounted folder, which no longer gets env files and secrets unasked. If a "
        "service reads it there, add {send} to the file. If not, add {omit}, and change the passwords that visitors "
        "could download"
    )
    warning = (
        "not sent, since a mounted folder gets no env files or secrets; if a service reads this there, add {send} to "
        "the file; {omit} ends this warning"
    )
    return [
        *_about(Kind.OBSTACLE, refusal, [file for file in is_live if is_live[file]]),
        *_about(Kind.CAUTION, warning, [file for file in is_live if not is_live[file]]),
    ]


def _about(kind: Kind, text: str, files: Iterable[str]) -> list[Effect]:
    """All files are in one effect, so that its line can be pasted."""
    names = sorted(map(shown, files))
    lines = {choice: choice_line(names, choice) for choice in (SEND, OMIT)}
    return [Effect(kind=kind, object_kind="file", name=", ".join(names), text=text.format_map(lines))] if names else []
