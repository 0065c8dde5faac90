"""Decides what happens to one file of a mount. Shoal replaces or deletes only content that it has put there itself.

Both the project and a service may change a writable folder. Say the project has a new `config.php`. If the node still
has the one that Shoal sent, it is replaced. If the service has edited it, that is a conflict, unless the user has named
a *winner* for the path.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum, auto

from shoal.core.project_files.signatures import FOLDER, content_of
from shoal.model.base import Struct, replace
from shoal.model.containers.project_files import NODE, PROJECT, SentFiles

# a restore can bring back the file of an earlier deployment
KEPT_VERSIONS = 12
# as many as there can be deployments to return to
KEPT_SETTLEMENTS = 30
# in place of a signature, from before a write until after it
UNSETTLED = "?"


class Ledger(Struct):
    """What a node has put into one mount.

    `sent`: by path, the signature that the project had at the last write. `own`: all contents that Shoal has put there
    lately. `identity`: of the folder; a copy of it has another. `left`: see `FileAction.CONFLICT`.
    """

    content: str = ""
    identity: str = ""
    created_at_ns: int = 0
    sent: dict[str, str] = {}
    own: dict[str, list[str]] = {}
    left: tuple[str, ...] = ()
    # a task that may write has started on it, so the files have their owner
    is_claimed: bool = False
    # the path of the mount; if it is empty, only the hash in the name of the ledger's file tells
    source: str = ""
    # it has come with a move or a restore, and no files have been written since
    has_arrived: bool = False
    # the `SentFiles.owners` that have been applied
    owners: dict[str, tuple[int, int]] = {}
    # the ids of the `SentFiles.settlement`s that have been applied
    settlements: tuple[str, ...] = ()

    def describes(self, identity: str) -> bool:
        """Whether this is the ledger of the very folder that has this identity."""
        return identity != "" and identity == self.identity


class FileAction(Enum):
    KEEP = auto()
    WRITE = auto()
    DELETE = auto()
    # both sides have changed it: a deployment is refused, and a rollback leaves it as it is
    CONFLICT = auto()


def owner_of(path: str, owners: Mapping[str, tuple[int, int]]) -> tuple[int, int] | None:
    """Return the owner that was set for a path or the nearest folder above it."""
    while path and path not in owners:
        path = path.rpartition("/")[0]
    return owners.get(path)


def winner_of(path: str, winners: Mapping[str, str]) -> str:
    """Return the choice for the innermost of the paths that a user has named; empty if there is none."""
    # the empty path is the whole mount
    around = [named for named in winners if not named or f"{path}/".startswith(f"{named}/")]
    if not around:
        return ""
    return winners[max(around, key=len)]


def winners_for(ledger: Ledger, files: SentFiles) -> dict[str, str]:
    """Nobody has agreed to lose what a service writes after a settlement, so a rollback doesn't repeat that."""
    if files.settlement is not None and files.settlement.id in ledger.settlements:
        return files.settlement.lasting_winners
    return files.winners


def settlements_after(ledger: Ledger, files: SentFiles) -> tuple[str, ...]:
    """Return `Ledger.settlements` for the time after these files have been written."""
    if files.settlement is None or files.settlement.id in ledger.settlements:
        return ledger.settlements
    return (*ledger.settlements, files.settlement.id)[-KEPT_SETTLEMENTS:]


def action_for(ledger: Ledger, path: str, wanted: str | None, found: str | None, winner: str) -> FileAction:
    """Decide about a path that has changed in the project. None: the project, or the node, has nothing there."""
    content = content_of(found)
    change = FileAction.DELETE if wanted is None else FileAction.WRITE
    if content == content_of(wanted):
        # only the project's change of a mode is applied: the service may have set its own
        has_project_changed = ledger.sent.get(path, wanted) != wanted
        if found != wanted and has_project_changed:
            return change
        return FileAction.KEEP
    if winner == PROJECT:
        return change
    if content is None:
        was_deleted_on_node = ledger.sent.get(path, UNSETTLED) != UNSETTLED
        if winner == NODE and was_deleted_on_node:
            return FileAction.KEEP
        return change
    if winner == NODE:
        return FileAction.KEEP
    if content in ledger.own.get(path, ()):
        return change
    if content == FOLDER and wanted is None:
        # the service's own folder is in nobody's way
        return FileAction.KEEP
    return FileAction.CONFLICT


def changed_paths(sent: Mapping[str, str], wanted: Mapping[str, str]) -> set[str]:
    return {path for path, text in wanted.items() if sent.get(path) != text} | (sent.keys() - wanted.keys())


def due_paths(ledger: Ledger, identity: str, wanted: Mapping[str, str], winners: Mapping[str, str]) -> set[str]:
    """Return the paths that need a decision, in a folder that now has this identity."""
    if not ledger.describes(identity):
        return {*ledger.sent, *wanted}
    due = changed_paths(ledger.sent, wanted)
    if winners:
        due |= {path for path in wanted if winner_of(path, winners) == PROJECT}
    return due


def on_arrival(carried: Ledger, identity: str) -> Ledger:
    """Return the ledger of a folder that has come with `carried`, and has this identity here."""
    # the time is forgotten, since a backup may be restored to a swarm whose current release is older
    return replace(carried, identity=identity, created_at_ns=0, has_arrived=True)


def with_own(own: Mapping[str, list[str]], files: Mapping[str, str]) -> dict[str, list[str]]:
    """Return `Ledger.own` with the contents of these files."""
    found = dict(own)
    for path, text in files.items():
        content = text.partition(":")[0]
        earlier = [other for other in own.get(path, ()) if other != content]
        found[path] = [*earlier, content][-KEPT_VERSIONS:]
    return found
