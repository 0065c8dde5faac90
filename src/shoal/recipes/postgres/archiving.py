"""What a primary does for its archive: base backups, and proofs of the time up to which it has all commits."""

from __future__ import annotations

import contextlib
import re
import threading
import time
from dataclasses import replace

from shoal.recipes.postgres.programs import comes_true, run, say
from shoal.recipes.postgres.records import Failure, History
from shoal.recipes.postgres.server import PORT, query
from shoal.recipes.postgres.steps import Backup, covers_timeline, due_backup
from shoal.recipes.postgres.task import Task
from shoal.recipes.postgres.volume import directory_of

PUSH_SECONDS, INVENTORY_SECONDS = 15, 300
# a restore only reaches a time if a commit follows it
_COMMIT = "select extract(epoch from now()), txid_current();"
_SWITCH = "select pg_walfile_name(pg_switch_wal() - 1);"


class Archiving:
    """Lasts as long as a member is the primary of one history."""

    def __init__(self, task: Task, history: History) -> None:
        self._task, self._archive, self.history = task, task.archive, history
        self._wal = directory_of(history) / "pg_wal"
        # the history as the archive has it
        self.record: History | None = None
        # a time, and the segment that has all commits until then
        self._awaited: tuple[float, str] | None = None
        self._backups: list[Backup] = []
        self._inventory_due_at = 0.0
        self._backup = threading.Thread()
        self._backup_failure = ""
        self._has_hole = False

    def tend(self) -> None:
        """Raises Failure with what a person should know."""
        # Each switch costs 16 MB of the disk until it is archived, so there is only one while the archive is away.
        if self._awaited is None:
            moment, _, segment = re.split(r"[|\n]", query(_COMMIT + _SWITCH))
            self._awaited = float(moment), segment
        until, segment = self._awaited
        ids = self._archive.ages()
        if self.record is None or self.history.id not in ids:
            self.record = self._resume() if self.history.id in ids else self.history
            self._inventory_due_at = 0
        try:
            self._start_due_backup(segment[:8])
            self._confirm(segment)
            if self._backup.is_alive() and not covers_timeline(self._backups, segment[:8]):
                self._backup.join(PUSH_SECONDS)
            if covers_timeline(self._backups, segment[:8]) and not self._has_hole:
                self.record = replace(self.record, saved_until=until, saved_segment=segment)
        finally:
            self._archive.publish(self.record)
        if max(ids, default="") > self.history.id:
            raise Failure(
                "another database of this name has taken over the archive. Stop one of them; to go on with this one, "
                f"raise generation and write from: {self._task.service}-{self.history.id}"
            )
        if self._backup_failure:
            raise Failure(f"the base backup failed: {self._backup_failure}")

    def _resume(self) -> History:
        """Archive the segments that a former primary has sent to this member, but not to the archive."""
        stored = self._archive.history(self.history.id)
        received = [each.stem for each in self._wal.glob(f"archive_status/{'?' * 24}.done")]
        for name in sorted([*received, *(each.name for each in self._wal.glob("*.history"))]):
            if name > stored.saved_segment > "" and not self._archive.segments(self.history, name):
                # the next base backup makes up for it
                with contextlib.suppress(Failure):
                    run(*self._archive.push_words(self.history), self._wal / name)
        return replace(self.history, saved_until=stored.saved_until, saved_segment=stored.saved_segment)

    def _is_waiting(self, segment: str) -> bool:
        return (self._wal / f"archive_status/{segment}.ready").exists()

    def _confirm(self, segment: str) -> None:
        if not comes_true(lambda: not self._is_waiting(segment), PUSH_SECONDS):
            raise Failure("WAL isn't archived, and piles up on the disk")
        self._awaited = None
        if not self._archive.segments(self.history, segment):
            self._has_hole = True
            raise Failure("WAL doesn't arrive in the archive: undo any ALTER SYSTEM of archive_command or archive_mode")

    def _start_due_backup(self, timeline: str) -> None:
        if self._backup.is_alive():
            return
        if time.monotonic() >= self._inventory_due_at:
            self._backups = self._archive.backups(self.history)
            self._inventory_due_at = time.monotonic() + INVENTORY_SECONDS
        kind = due_backup(self._backups, timeline, time.time())
        if kind or self._has_hole or self._backup_failure:
            self._backup = threading.Thread(target=self._back_up, args=(kind or "incr",), daemon=True)
            self._backup.start()

    def _back_up(self, kind: str) -> None:
        keep_days = self._task.settings.keep_days
        try:
            self._archive.back_up(self.history, PORT, kind, keep_days)
            self._backups = self._archive.backups(self.history)
            self._backup_failure, self._has_hole = "", False
            say(f"made the base backup {self._backups[-1].label}")
            self._archive.expire(self.history, keep_days)
        except Failure as failure:
            self._backup_failure = str(failure)
