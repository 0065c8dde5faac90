"""Finds what must be written to a mount or deleted from it, and then does that.

Tasks may be writing there in between. So each change notes what was `found`, and a file that has become something else
by then is left as it is.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from shoal.core.project_files.merging import FileAction, Ledger, action_for, winner_of
from shoal.core.project_files.signatures import FOLDER, content_of
from shoal.engine.project_files.tree import Entry, Owner, Tree
from shoal.model.containers.project_files import NODE


class Change(NamedTuple):
    """`found` and `wanted` are signatures, or None for nothing. `is_new`: Shoal has never put anything at this path."""

    path: str
    action: FileAction
    found: str | None
    wanted: str | None
    owner: Owner
    winner: str
    is_new: bool


def find_changes(
    tree: Tree, ledger: Ledger, due: set[str], wanted: Mapping[str, str], winners: Mapping[str, str], owner: Owner
) -> list[Change]:
    """Decide about the paths that are `due`, and change nothing."""
    # what is in a folder goes before the folder, and comes after it
    ordered = [*sorted(due - wanted.keys(), reverse=True), *sorted(due & wanted.keys())]
    # each with the owner that it will get
    missing: dict[str, Owner] = {}
    changes = []
    for path in ordered:
        parent = path.rpartition("/")[0]
        if parent in missing:
            found, new_owner = None, missing[parent]
        else:
            found, new_owner = tree.signature(path), owner
            if ledger.is_claimed:
                # the service may have given its files to another user, who must be able to write the new ones too
                status = tree.status(path) or tree.status(parent)
                if status is not None:
                    new_owner = (status.st_uid, status.st_gid)
        if found is None:
            missing[path] = new_owner
        winner = winner_of(path, winners) if winners else ""
        action = action_for(ledger, path, wanted.get(path), found, winner)
        changes.append(Change(path, action, found, wanted.get(path), new_owner, winner, path not in ledger.sent))
    return changes


def entries_of(changes: Iterable[Change]) -> dict[str, Entry]:
    """Return what the changes write, by path."""
    return {
        change.path: (change.wanted, change.owner)
        for change in changes
        if change.action == FileAction.WRITE and change.wanted
    }


def apply_changes(tree: Tree, changes: Iterable[Change], staged: Tree, origin: Path) -> list[str]:
    """Return the paths at which the node keeps another version than it should have. `staged` has all entries."""
    left = []
    # what has arrived as part of a whole folder
    arrived: set[str] = set()
    for change in changes:
        is_inside_arrived = change.path.rpartition("/")[0] in arrived
        if is_inside_arrived or (_is_new_folder(change) and tree.take_folder(change.path, staged)):
            arrived.add(change.path)
        elif not _apply(tree, change, staged, origin):
            left.append(change.path)
    return left


def _is_new_folder(change: Change) -> bool:
    return change.is_new and change.found is None and content_of(change.wanted) == FOLDER


def _apply(tree: Tree, change: Change, staged: Tree, origin: Path) -> bool:
    """Make one change. Return False if the node keeps another version than it should have."""
    path, found, wanted = change.path, change.found, change.wanted
    if change.action in (FileAction.KEEP, FileAction.CONFLICT):
        return change.action == FileAction.KEEP
    changes_kind = found is not None and (content_of(found) == FOLDER) != (content_of(wanted) == FOLDER)
    try:
        if wanted is None or changes_kind:
            # other users of the folder may be running
            if tree.signature(path) not in (found, None):
                return False
            tree.remove(path)
            found = None
        return wanted is None or tree.put(path, (wanted, change.owner), found, staged, origin)
    except NotADirectoryError:
        # the service has put a file or a link where the project has a folder
        return change.winner == NODE
