"""One file or folder on this node that has the files of a project, with the ledger of what Shoal has put there."""

from __future__ import annotations

import hashlib
import posixpath
import stat
import threading
from collections.abc import Mapping
from pathlib import Path

import msgspec

from shoal.core.project_files.merging import UNSETTLED, Ledger, Step, step_for, winner_of, with_own
from shoal.core.project_files.signatures import FOLDER, bucket_of, buckets_of, content_of, digest_of, leads_outside
from shoal.engine.project_files.tree import Tree
from shoal.lib.disk import syscalls
from shoal.lib.files import make_private_directory, write_atomically
from shoal.model.base import replace
from shoal.model.containers.project_files import NODE, PROJECT, Filling, MountAnswer, MountQuestion

MAX_PATHS_NAMED = 20
# several tasks may start on one folder, or on folders inside each other
_WRITING = threading.Lock()


class FilledMount:
    """`name`: its path in the project. A service may have replaced any part of that by a link."""

    def __init__(self, data_root: Path, source: str, name: str) -> None:
        self._source = Path(source)
        depth = len([part for part in name.split("/") if part not in (".", "..")])
        self._tree = Tree(self._source, max(min(depth, len(self._source.parts) - 1), 1))
        self._file = data_root / "project-files" / hashlib.sha256(source.encode()).hexdigest()

    def ledger(self) -> Ledger:
        try:
            return msgspec.msgpack.decode(self._file.read_bytes(), type=Ledger)
        except (FileNotFoundError, msgspec.DecodeError):
            return Ledger()

    def _store(self, ledger: Ledger) -> None:
        make_private_directory(self._file.parent)
        write_atomically(self._file, msgspec.msgpack.encode(ledger))

    def _identity(self) -> str:
        """Return what changes when a restore, an import or a person replaces the folder; empty if it has nothing."""
        status = self._tree.status()
        is_empty = status is not None and stat.S_ISDIR(status.st_mode) and not self._tree.names_in("")
        return "" if status is None or is_empty else str(status.st_ino)

    def has_files(self) -> bool:
        return bool(self._identity())

    def is_current(self, filling: Filling) -> bool:
        ledger = self.ledger()
        is_applied = ledger.content == filling.files.content or ledger.created_at_ns > filling.created_at_ns
        return is_applied and ledger.identity == self._identity() != ""

    def answer(self, question: MountQuestion) -> MountAnswer | None:
        """Compare the project's files with those here, and change nothing. None: the node has no such path."""
        if not self._source.exists():
            return None
        ledger, status, asked = self.ledger(), self._source.stat(), set(question.buckets)
        sent = {path: text for path, text in ledger.sent.items() if bucket_of(path) in asked}
        found = {path: self._tree.signature(path) for path in _changed(sent, question.files)}
        steps = {
            path: step_for(ledger, path, question.files.get(path), text, winner_of(path, question.winners))
            for path, text in found.items()
        }
        different = [path for path, text in found.items() if content_of(text) != content_of(question.files.get(path))]
        return MountAnswer(
            source=question.source,
            identity=f"{status.st_dev}:{status.st_ino}:{status.st_ctime_ns}",
            buckets=tuple(map(digest_of, buckets_of(ledger.sent))) if ledger.sent and not asked else (),
            different=tuple(different[:MAX_PATHS_NAMED]),
            conflicts=tuple(path for path, step in steps.items() if step == Step.CONFLICT)[:MAX_PATHS_NAMED],
        )

    def fill(self, filling: Filling, origin: Path | None, owner: tuple[int, int], *, may_write: bool) -> None:
        """Bring the mount up to date from the files at `origin`. `may_write`: so may the task. Raises OSError."""
        with _WRITING:
            if origin is not None and not self.is_current(filling):
                self._update(filling, origin, owner)
            ledger = self.ledger()
            if may_write and ledger.sent and not ledger.is_claimed:
                # a task that only reads has come first
                for path in ledger.sent:
                    self._tree.give(path, owner)
                self._store(replace(ledger, is_claimed=True))

    def _update(self, filling: Filling, origin: Path, owner: tuple[int, int]) -> None:
        before, winners, wanted = self.ledger(), filling.files.winners, _files_at(origin)
        is_same_folder = before.identity == self._identity() != ""
        due = set(_changed(before.sent, wanted)) if is_same_folder else {*before.sent, *wanted}
        due.update(path for path in wanted if winners and winner_of(path, winners) == PROJECT)
        # what came with a move or an import has its owners
        is_claimed = (before.is_claimed or not before.sent) and self.has_files()
        ledger = replace(before, own=with_own(before.own, wanted), is_claimed=is_claimed)
        # if this is interrupted, the next start looks at these paths again, even for a rollback
        self._store(replace(ledger, content="", created_at_ns=0, sent=before.sent | dict.fromkeys(due, UNSETTLED)))
        # what is in a folder goes before the folder, and comes after it
        ordered = [*sorted(due - wanted.keys(), reverse=True), *sorted(due & wanted.keys())]
        basis = ledger if self.has_files() else Ledger()
        left = [
            path
            for path in ordered
            if not self._settle(basis, path, origin / path, wanted.get(path), winner_of(path, winners), owner)
        ]
        syscalls.syncfs(self._source if self._source.is_dir() else self._source.parent)
        # A conflict stays one for the next deployment. Without a ledger, as after a move, only the node has changed it.
        sent = wanted | {path: before.sent.get(path, UNSETTLED) for path in left if before.sent}
        self._store(
            replace(
                ledger,
                content=filling.files.content,
                identity=self._identity(),
                created_at_ns=filling.created_at_ns,
                sent=sent,
                own={path: contents for path, contents in ledger.own.items() if path in sent},
                left=tuple(path for path in left if before.sent.get(path) != wanted.get(path))[:MAX_PATHS_NAMED],
            )
        )

    def _settle(
        self, ledger: Ledger, path: str, origin: Path, wanted: str | None, winner: str, owner: tuple[int, int]
    ) -> bool:
        """Return False if the node keeps another version than it should have."""
        found = self._tree.signature(path)
        step = step_for(ledger, path, wanted, found, winner)
        if step in (Step.KEEP, Step.CONFLICT):
            return step == Step.KEEP
        if ledger.is_claimed and (like := self._tree.status(path) or self._tree.status(posixpath.dirname(path))):
            owner = like.st_uid, like.st_gid
        try:
            if wanted is None or (found and (content_of(found) == FOLDER) != (content_of(wanted) == FOLDER)):
                self._tree.remove(path)
                found = None
            return wanted is None or self._tree.put(path, origin, wanted, owner, found)
        except NotADirectoryError:
            # the service has put a file or a link where the project has a folder
            return winner == NODE


def _changed(sent: Mapping[str, str], wanted: Mapping[str, str]) -> list[str]:
    return sorted(path for path in {*sent, *wanted} if sent.get(path) != wanted.get(path))


def _files_at(origin: Path) -> dict[str, str]:
    """The client leaves out links that lead outside, but any image can be named as a set of files."""

    def is_safe(path: str) -> bool:
        file = origin / path
        return not file.is_symlink() or (bool(path) and not leads_outside(path, str(file.readlink())))

    return {path: text for path, text in Tree(origin).walk() if is_safe(path)}
