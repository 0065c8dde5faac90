"""What a primary knows of its archive's content. It keeps asking again, since an archive can lose files at any time."""

from __future__ import annotations

import json
import time

from shoal.recipes.postgres.records import History
from shoal.recipes.postgres.storage.archive import Archive
from shoal.recipes.postgres.storage.chain import FULL, INCREMENTAL, Backup, Break, base_of, log_of, needed_segments

INVENTORY_SECONDS = 300
# so the files of small backups are counted in every round, and those of large ones with the inventory
SECONDS_PER_FILE = 0.3


class Inventory:
    """A round lists the new segments and at most 256 known ones, however old the archive is. Methods raise Failure."""

    def __init__(self, archive: Archive, history: History) -> None:
        self._archive, self._history = archive, history
        self.backups: list[Backup] = []
        self._backups_due_at = self._files_due_at = 0.0
        # by their folder, beginning with the one that was first listed longest ago
        self._segments: dict[str, set[str]] = {}
        # by the label of a backup: how many files it has, and the most that it has ever had
        self._file_counts: dict[str, int] = {}
        self._complete_counts: dict[str, int] = {}
        self._stanza_files: dict[str, bytes] = {}

    @property
    def encoded_counts(self) -> str:
        return json.dumps(self._complete_counts)

    def doubt(self) -> None:
        """Have the next round read the backups again."""
        self._backups_due_at = 0

    def begin_round(self, record: History) -> None:
        self._segments.pop(next(iter(self._segments), ""), None)
        if time.monotonic() >= self._backups_due_at:
            self.read_backups()
        if time.monotonic() >= self._files_due_at:
            self._count_files(record)

    def read_backups(self) -> None:
        self._stanza_files = self._archive.keep_stanza(self._history, self._stanza_files)
        self.backups = self._archive.backups(self._history)
        self._backups_due_at, self._files_due_at = time.monotonic() + INVENTORY_SECONDS, 0

    def _count_files(self, record: History) -> None:
        """Count those of all backups that a restore of the saved time, or of a later one, may begin with."""
        later = (each for each in self.backups if each.ended_at > record.saved_until)
        watched = filter(None, (base_of(self.backups, record.saved_until), *later, *self.backups[-1:]))
        labels = sorted({label for each in watched for label in (each.label, *each.references)})
        counts, known = self._archive.file_counts(self._history, labels), json.loads(record.backup_files or "{}")
        self._file_counts = counts
        self._complete_counts = {label: max(counts[label], known.get(label, 1)) for label in labels}
        self._files_due_at = time.monotonic() + SECONDS_PER_FILE * sum(counts.values())

    def break_in(self, backup: Backup, until_segment: str) -> Break | None:
        """Return what is missing from a backup, or from the WAL between it and a segment."""
        for label in (*backup.references, backup.label):
            if self._file_counts.get(label, 0) < self._complete_counts.get(label, 0):
                return Break(f"files of the base backup {label}", FULL)
        for name in needed_segments(backup, until_segment):
            if not self.has_segment(name):
                return Break(f"the WAL segment {name}", INCREMENTAL)
        return None

    def has_segment(self, name: str) -> bool:
        known = self._segments.setdefault(log_of(name), set())
        if name not in known:
            known.update(self._archive.segments(self._history, name, within=log_of(name)))
        return name in known
