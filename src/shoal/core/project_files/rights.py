"""Tells the owners and modes that somebody has set on purpose from those that a checkout has by its user and umask.

Ann runs `chown 472 grafana` so that a container can write there, and deploys. Git keeps no owners, so in Bob's clone
that folder is Bob's. His deployment must neither send his user id, nor take 472 away.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Mapping
from typing import NamedTuple, TypeVar

from shoal.core.project_files.merging import owner_of, winner_of
from shoal.core.project_files.signatures import FOLDER, content_of, mode_of, signature
from shoal.model.containers.project_files import PROJECT

USUAL_UMASK, USUAL_FOLDER_MODE = 0o022, 0o755
# of owners, and of modes, in the label of one mount
MAX_RIGHTS = 200
Owner = tuple[int, int]
_Value = TypeVar("_Value")


class Rights(NamedTuple):
    """By path. An owner also counts for what is below its path; a mode only for its own folder."""

    owners: dict[str, Owner]
    modes: dict[str, int]


def umask_of(folder_mode: int, file_mode: int) -> int:
    """Judge a checkout by its folder and its Compose file. Unless both agree, somebody has changed one of them."""
    umask = ~folder_mode & 0o077
    return umask if file_mode & 0o777 == 0o666 & ~umask else USUAL_UMASK


def usual_mode(mode: int, umask: int) -> int:
    """Return the permissions that the usual umask would have given."""
    for requested in (0o777, 0o666):
        if mode == mode_of(signature(requested & ~umask)):
            return requested & ~USUAL_UMASK
    return mode


def with_usual_modes(files: Mapping[str, str], umask: int) -> dict[str, str]:
    """Return the signatures that a checkout with the usual umask would have."""
    return {path: text if text.startswith("l") else _with_usual_mode(text, umask) for path, text in files.items()}


def _with_usual_mode(text: str, umask: int) -> str:
    return f"{content_of(text)}:{usual_mode(mode_of(text), umask):o}"


def rights_on_purpose(
    files: Mapping[str, str], owners: Mapping[str, Owner], plain_users: Collection[int], umask: int
) -> Rights:
    """`owners`: of all paths that are sent, each folder before its content."""
    found = Rights({}, {})
    inherited: dict[str, Owner | None] = {}
    for path, owner in owners.items():
        inherited[path] = inherited.get(posixpath.dirname(path))
        if owner[0] not in plain_users and owner != inherited[path]:
            found.owners[path] = inherited[path] = owner
        mode = mode_of(files[path])
        if content_of(files[path]) == FOLDER and usual_mode(mode, umask) != USUAL_FOLDER_MODE:
            found.modes[path] = mode
    return found


def lacking_rights(own: Rights, deployed: Rights, files: Mapping[str, str]) -> Rights:
    """Return the deployed rights of paths for which the checkout has none, as after `git clone`."""
    lacking = Rights({}, {})
    for path, owner in deployed.owners.items():
        if path in files and owner_of(path, own.owners) is None:
            lacking.owners[path] = owner
    for path, mode in deployed.modes.items():
        if content_of(files.get(path)) == FOLDER and path not in own.modes:
            lacking.modes[path] = mode
    return lacking


def vanished_paths(deployed: Rights, files: Mapping[str, str]) -> list[str]:
    """Return the paths with rights that the checkout doesn't have at all: git keeps no empty folder."""
    return sorted({*deployed.owners, *deployed.modes} - files.keys())


def rights_to_send(own: Rights, lacking: Rights, winners: Mapping[str, str]) -> Rights:
    """What the checkout lacks stays, unless the user has chosen the project's side for its path."""
    owners = {path: owner for path, owner in lacking.owners.items() if winner_of(path, winners) != PROJECT}
    modes = {path: mode for path, mode in lacking.modes.items() if winner_of(path, winners) != PROJECT}
    return Rights(_outermost(owners | own.owners), _outermost(modes | own.modes))


def _outermost(by_path: Mapping[str, _Value]) -> dict[str, _Value]:
    paths = sorted(by_path, key=lambda path: (path.count("/"), path))
    return {path: by_path[path] for path in paths[:MAX_RIGHTS]}


def with_folder_modes(files: Mapping[str, str], modes: Mapping[str, int], umask: int) -> dict[str, str]:
    """No folder gets its mode from a umask: a colleague's deployment would change it, which a database may refuse."""
    folders = {path: _with_usual_mode(text, umask) for path, text in files.items() if content_of(text) == FOLDER}
    return {**files, **folders, **{path: f"{FOLDER}:{mode:o}" for path, mode in modes.items()}}
