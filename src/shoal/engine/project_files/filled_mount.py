"""One file or folder on this node that has the files of a project, with the ledger of what Shoal has put there.

A folder such as `./site` has both the project's code and the uploads of its visitors. A release must replace the code
and leave the rest, and only the ledger tells which is which.

Before a deployment, `answer` reports conflicts. `prepare` copies the new files while the old task still runs, and
`fill` puts them in place.
"""

from __future__ import annotations

import hashlib
import stat
from pathlib import Path

import msgspec

from shoal.core.project_files.merging import (
    UNSETTLED,
    FileAction,
    Ledger,
    action_for,
    changed_paths,
    due_paths,
    on_arrival,
    owner_of,
    settlements_after,
    winner_of,
    winners_for,
    with_own,
)
from shoal.core.project_files.signatures import FOLDER, bucket_of, buckets_of, content_of, digest_of
from shoal.engine.project_files.changes import Change, apply_changes, entries_of, find_changes
from shoal.engine.project_files.image_files import files_at
from shoal.engine.project_files.locks import TreeLocks
from shoal.engine.project_files.staging import Prepared, Staging, stage
from shoal.engine.project_files.tree import Owner, Tree
from shoal.lib.files import make_private_directory, write_atomically
from shoal.lib.rootless import mapped_owner
from shoal.model.base import replace
from shoal.model.containers.project_files import Filling, MountAnswer, MountQuestion

MAX_PATHS_NAMED = 20
# such a file is read every few seconds
MAX_WATCHED_FILE_BYTES = 1 << 20
# several tasks may start on one folder, or on folders inside each other
_WRITING = TreeLocks()


def ledger_directory(data_root: Path) -> Path:
    return data_root / "project-files"


def ledger_name(source: str) -> str:
    return hashlib.sha256(source.encode()).hexdigest()


class FilledMount:
    """`name`: its path in the project. A service may have replaced any part of that by a link."""

    def __init__(self, data_root: Path, source: str, name: str) -> None:
        self._source, self._source_text = Path(source), source
        depth = len([part for part in name.split("/") if part not in (".", "..")])
        self._tree = Tree(self._source, max(min(depth, len(self._source.parts) - 1), 1))
        key = ledger_name(source)
        self._file = ledger_directory(data_root) / key
        self._staging = Staging(data_root, key)
        # of the folder for copies, if the mount is on another filesystem than Shoal's data
        self._nearby_name = f".shoal-staged-{key[:12]}"

    def ledger(self) -> Ledger:
        try:
            return msgspec.msgpack.decode(self._file.read_bytes(), type=Ledger)
        except (FileNotFoundError, msgspec.DecodeError):
            return Ledger()

    def _store(self, ledger: Ledger) -> None:
        make_private_directory(self._file.parent)
        write_atomically(self._file, msgspec.msgpack.encode(replace(ledger, source=self._source_text)))

    def has_valid_ledger(self) -> bool:
        """Whether the ledger is about what is at this path now."""
        return self.ledger().describes(self._identity())

    def adopt(self, carried: Ledger) -> None:
        """Take the ledger that has come with the data. Raises OSError."""
        with _WRITING.holding(self._source):
            self._store(on_arrival(carried, self._identity()))

    def _identity(self) -> str:
        """Return what changes when a restore, an import or a person replaces the folder; empty if it has nothing."""
        status = self._tree.status()
        is_empty = self._is_folder() and self._tree.names_in("") in ([], [self._nearby_name])
        if status is None or is_empty:
            return ""
        return str(status.st_ino)

    def _is_folder(self) -> bool:
        status = self._tree.status()
        return status is not None and stat.S_ISDIR(status.st_mode)

    def exists(self) -> bool:
        return self._tree.status() is not None

    def has_files(self) -> bool:
        return bool(self._identity())

    def is_unchanged_file(self) -> bool:
        """Whether this is a small single file that has the content which was last sent. Raises OSError."""
        status = self._tree.status()
        if status is None or not stat.S_ISREG(status.st_mode) or status.st_size > MAX_WATCHED_FILE_BYTES:
            return False
        return content_of(self._tree.signature("")) == content_of(self.ledger().sent.get("", UNSETTLED))

    def is_current(self, filling: Filling) -> bool:
        return self._is_current(self.ledger(), filling)

    def _is_current(self, ledger: Ledger, filling: Filling) -> bool:
        """Whether this very folder has these files, or those of a later release, which an old task must not undo."""
        is_applied = ledger.content == filling.files.content or ledger.created_at_ns > filling.created_at_ns
        return is_applied and ledger.describes(self._identity())

    def answer(self, question: MountQuestion) -> MountAnswer | None:
        """Compare the project's files with those here, and change nothing. None: the node has no such path."""
        if not self._source.exists():
            return None
        ledger, status, asked = self.ledger(), self._source.stat(), set(question.buckets)
        sent = {path: text for path, text in ledger.sent.items() if bucket_of(path) in asked}
        different, conflicts = [], []
        for path in sorted(changed_paths(sent, question.files)):
            found, wanted = self._tree.signature(path), question.files.get(path)
            if content_of(found) != content_of(wanted):
                different.append(path)
            if action_for(ledger, path, wanted, found, winner_of(path, question.winners)) == FileAction.CONFLICT:
                conflicts.append(path)
        return MountAnswer(
            source=question.source,
            identity=f"{status.st_dev}:{status.st_ino}:{status.st_ctime_ns}",
            buckets=tuple(map(digest_of, buckets_of(ledger.sent))) if ledger.sent and not asked else (),
            different=tuple(different[:MAX_PATHS_NAMED]),
            conflicts=tuple(conflicts[:MAX_PATHS_NAMED]),
            is_emptied=not asked and self._is_emptied(ledger),
        )

    def _is_emptied(self, ledger: Ledger) -> bool:
        """Folders don't count, since a service may have made them again."""
        files = [path for path, text in ledger.sent.items() if content_of(text) not in (FOLDER, UNSETTLED)]
        return bool(files) and all(self._tree.status(path) is None for path in files)

    def prepare(self, filling: Filling, origin: Path, owner: Owner) -> None:
        """Do the slow part of `fill` ahead of it, and leave the mount as it is. Raises OSError."""
        if self.is_current(filling):
            return
        with _WRITING.holding(self._source):
            before = self.ledger()
            if self._is_current(before, filling):
                return
            prepared = self._take_prepared(before, filling, origin, owner)
            has_all_copies = len(prepared.copies) == len(prepared.files)
            if not has_all_copies and self._staging.can_serve(self._source):
                _, changes = self._plan(before, filling, prepared.files, owner)
                entries = entries_of(changes)
                stage(self._staging.tree, entries, prepared.copies, origin)
                prepared = replace(prepared, copies=prepared.copies | entries)
            self._staging.keep(prepared)

    def fill(self, filling: Filling, origin: Path | None, owner: Owner, *, may_write: bool) -> None:
        """Bring the mount up to date from the files at `origin`. `may_write`: so may the task. Raises OSError."""
        ledger = self.ledger()
        is_known = ledger.created_at_ns >= filling.created_at_ns
        if self._is_current(ledger, filling) and is_known and (ledger.is_claimed or not may_write):
            # a task that restarts doesn't wait while the next release is prepared
            return
        with _WRITING.holding(self._source):
            ledger = stored = self.ledger()
            written: set[str] = set()
            if origin is not None and not self._is_current(ledger, filling):
                ledger, written = self._update(ledger, filling, origin, owner)
                ledger = self._with_owners(ledger, filling.files.owners or {}, written, owner)
            if ledger.content == filling.files.content and ledger.created_at_ns < filling.created_at_ns:
                # a task that was prepared for the version in between must not write that afterwards
                ledger = replace(ledger, created_at_ns=filling.created_at_ns)
            if may_write and ledger.sent and not ledger.is_claimed:
                # a task that only reads may have come first
                for path in ledger.sent.keys() - written:
                    if owner_of(path, ledger.owners) is None:
                        self._tree.give(path, owner)
                ledger = replace(ledger, is_claimed=True)
            if ledger is not stored:
                self._store(ledger)

    def _with_owners(self, ledger: Ledger, owners: dict[str, Owner], written: set[str], default: Owner) -> Ledger:
        """Apply the owners that somebody has set on purpose, to the project's files only."""
        if not owners and not ledger.owners:
            return ledger
        for path in ledger.sent:
            wanted, applied = owner_of(path, owners), owner_of(path, ledger.owners)
            if wanted != applied or (wanted is not None and path in written):
                self._tree.give(path, default if wanted is None else mapped_owner(*wanted))
        return replace(ledger, owners=owners)

    def _take_prepared(self, before: Ledger, filling: Filling, origin: Path, owner: Owner) -> Prepared:
        """Return what was prepared for these files. If nothing was, list them, and for a first fill copy them all."""
        content = filling.files.content
        prepared = self._staging.take(content)
        if prepared is not None:
            return prepared
        if not before.sent and self._staging.can_serve(self._source):
            return self._staging.copy_everything(content, origin, owner)
        return Prepared(content=content, files=files_at(origin).files)

    def _plan(
        self, before: Ledger, filling: Filling, wanted: dict[str, str], owner: Owner
    ) -> tuple[Ledger, list[Change]]:
        """Return the ledger with the contents that are about to be written, and the changes."""
        identity, winners = self._identity(), winners_for(before, filling.files)
        due = due_paths(before, identity, wanted, winners)
        # what came with a move or an import has its owners
        is_claimed = (before.is_claimed or not before.sent) and bool(identity)
        own = with_own(before.own, {path: wanted[path] for path in due & wanted.keys()})
        ledger = replace(before, own=own, is_claimed=is_claimed)
        # a folder that is missing or empty gets everything, whatever it once had
        basis = ledger if identity else Ledger()
        return ledger, find_changes(self._tree, basis, due, wanted, winners, owner)

    def _update(self, before: Ledger, filling: Filling, origin: Path, owner: Owner) -> tuple[Ledger, set[str]]:
        """Return the ledger to be stored, and the paths that were written."""
        prepared = self._take_prepared(before, filling, origin, owner)
        try:
            wanted = prepared.files
            ledger, changes = self._plan(before, filling, wanted, owner)
            # if this is interrupted, the next start looks at these paths again, even for a rollback
            unsettled = {change.path: UNSETTLED for change in changes}
            self._store(replace(ledger, content="", created_at_ns=0, sent=before.sent | unsettled))
            left = self._write(changes, prepared, origin)
        finally:
            self._staging.discard()
        # A conflict stays one for the next deployment. Without a ledger, only the node has changed the file.
        sent = wanted | {path: before.sent.get(path, UNSETTLED) for path in left if before.sent}
        updated = replace(
            ledger,
            content=filling.files.content,
            identity=self._identity(),
            created_at_ns=filling.created_at_ns,
            sent=sent,
            own={path: contents for path, contents in ledger.own.items() if path in sent},
            left=tuple(left[:MAX_PATHS_NAMED]),
            has_arrived=False,
            settlements=settlements_after(before, filling.files),
        )
        return updated, {change.path for change in changes if change.action == FileAction.WRITE}.difference(left)

    def _write(self, changes: list[Change], prepared: Prepared, origin: Path) -> list[str]:
        """Apply the changes and flush them. Return the paths at which the node keeps another version."""
        inside, beside = self._tree.inside(self._nearby_name), self._tree.beside(self._nearby_name)
        if self._staging.can_serve(self._source):
            staged, copies = self._staging.tree, prepared.copies
        elif self._is_folder():
            staged, copies = inside, {}
        else:
            staged, copies = beside, {}
        for remains in (inside, beside):
            remains.remove_all()
        try:
            try:
                stage(staged, entries_of(changes), copies, origin)
            except NotADirectoryError:
                # the service has put a file or a link on the way to the mount
                return [change.path for change in changes if change.action != FileAction.KEEP]
            left = apply_changes(self._tree, changes, staged, origin)
        finally:
            staged.remove_all()
        self._tree.flush()
        return left
