"""Turns the scan of a writable mount into what is sent: its files and folders, with their owners and modes.

Two clones of one commit differ in their user and umask, and that must restart nothing. So if Bob's files have mode 600
where the deployed ones have 644, and nothing else differs, they count as the deployed ones.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from shoal.cli import windows
from shoal.cli.stacks.project_files.scanning import Scan
from shoal.cli.stacks.project_files.uploads import shown
from shoal.compose.file_choices import KEY
from shoal.compose.loading.project import Project
from shoal.core.project_files.rights import (
    MAX_RIGHTS,
    USUAL_UMASK,
    Owner,
    Rights,
    lacking_rights,
    rights_on_purpose,
    rights_to_send,
    umask_of,
    vanished_paths,
    with_folder_modes,
    with_usual_modes,
)
from shoal.core.project_files.signatures import digest_of
from shoal.model.containers.project_files import PROJECT, MountQuestion, SentFiles
from shoal.model.status.finding import listed

PATHS_NAMED = 3


class Content(NamedTuple):
    """`signatures`: by path, with the modes that the node is to get."""

    files: SentFiles
    signatures: dict[str, str]
    warnings: list[str]


def checkout_umask(project: Project) -> int:
    statuses = _plain_statuses(project)
    if len(statuses) < 2:
        return USUAL_UMASK
    of_folder, of_file = statuses
    return umask_of(of_folder.st_mode, of_file.st_mode)


def _plain_statuses(project: Project) -> list[os.stat_result]:
    """Return those of the project's folder and of its first Compose file. Windows has neither owners nor modes."""
    if windows.IS_WINDOWS:
        return []
    folder = Path(windows.local_path(project.directory))
    paths = [folder, *(folder / windows.local_path(name) for name in project.chosen_files[:1])]
    return [path.stat() for path in paths if path.exists()]


def content_to_send(project: Project, scan: Scan, question: MountQuestion, deployed: Sequence[SentFiles]) -> Content:
    """`question.winners` says for some paths whether the project's or the node's version wins a conflict."""
    umask, name, winners = checkout_umask(project), question.name, question.winners
    # Docker creates missing folders as root
    plain_users = {0, *(plain.st_uid for plain in _plain_statuses(project))}
    own = rights_on_purpose(scan.files, scan.owners, plain_users, umask)
    before = Rights(deployed[0].owners or {}, deployed[0].modes) if deployed else Rights({}, {})
    lacking = lacking_rights(own, before, scan.files)
    rights = rights_to_send(own, lacking, winners)
    signatures = with_folder_modes(with_usual_modes(scan.files, umask), rights.modes, umask)
    if all(sent.content != _digest(signatures, winners, rights.owners) for sent in deployed):
        # a key may have to stay private, so files lose their own modes only to restart nothing
        signatures = with_folder_modes(scan.files, rights.modes, umask)
    status = scan.root.stat()
    # The empty path is the folder itself. Unless its owner was set on purpose, a colleague's user changes nothing.
    is_owner_kept = bool(deployed) and "" not in before.owners
    plain_owner = deployed[0].owner if is_owner_kept else (status.st_uid, status.st_gid)
    files = SentFiles(
        name=name,
        content=_digest(signatures, winners, rights.owners),
        owner=rights.owners.get("", plain_owner),
        winners=winners,
        owners=rights.owners,
        modes=rights.modes,
    )
    warnings = _warnings(name, own, lacking, rights)
    vanished = [shown(name, path) for path in vanished_paths(before, scan.files)]
    if vanished:
        warnings.append(f"this checkout lacks {listed(vanished, PATHS_NAMED)}, whose owner or mode is now forgotten")
    return Content(files, signatures, warnings)


def _digest(signatures: Mapping[str, str], winners: Mapping[str, str], owners: Mapping[str, Owner]) -> str:
    """Return the id of a mount's content. A new winner or owner changes it too, so that nodes apply that."""
    # no path of a file begins with a slash
    choices = {f"/{path}": winner for path, winner in winners.items()}
    ids = {f"//{path}": f"{user}:{group}" for path, (user, group) in owners.items()}
    return digest_of({**signatures, **choices, **ids})


def _warnings(name: str, own: Rights, lacking: Rights, sent: Rights) -> list[str]:
    """Say what becomes of the deployed owners and modes that this checkout is `lacking`."""
    kept: dict[str, str] = {}
    lost: list[str] = []
    for path, (user, group) in lacking.owners.items():
        if path in sent.owners:
            kept[f"{shown(name, path)} keeps the owner {user}:{group}"] = path
        else:
            lost.append(f"{shown(name, path)} loses the owner {user}:{group}")
    for path, mode in lacking.modes.items():
        if path in sent.modes:
            kept[f"{shown(name, path)} keeps the mode {mode:o}"] = path
        else:
            lost.append(f"{shown(name, path)} loses the mode {mode:o}")
    warnings = [f"{listed(lost, PATHS_NAMED)}, which this checkout lacks"] if lost else []
    if kept:
        way = f"`{KEY}: {{{shown(name, next(iter(kept.values())))}: {PROJECT}}}` in the file takes it away"
        warnings.append(f"{listed(list(kept), PATHS_NAMED)}, which this checkout lacks; {way}")
    if len(own.owners) > MAX_RIGHTS:
        warnings.append(f"only the outermost {MAX_RIGHTS} owners in {shown(name)} are sent; give whole folders away")
    return warnings
