"""What a primary does for its archive: base backups, and proofs of the time up to which a restore has all commits."""

from __future__ import annotations

import contextlib
import threading
import time
from dataclasses import replace

from shoal.recipes.postgres import volume
from shoal.recipes.postgres.programs import comes_true, run, say
from shoal.recipes.postgres.records import Failure, History, time_text
from shoal.recipes.postgres.saving.lineage import refuse_divergence
from shoal.recipes.postgres.saving.marks import Mark, Pulse, read_pulse, set_mark
from shoal.recipes.postgres.server import PORT
from shoal.recipes.postgres.storage.chain import FULL, INCREMENTAL, Break, base_of, continues, due_backup, has_damage
from shoal.recipes.postgres.storage.inventory import Inventory
from shoal.recipes.postgres.task import Task

PUSH_SECONDS = 15
EXPIRY_RETRY_SECONDS = 300


class Archiving:
    """Lasts as long as a member is the primary of one history.

    Attributes:
        record: the history as the archive has it, from the first round that has reached the archive.
        safe_until: the time whose chain was unbroken at the last look; 0 if it was broken; None before the first look.
        damage: what a person should know about damaged pages.
        expiry_failure: why old backups have stayed after the last base backup.
        has_new_backup: the next round shouldn't wait, since only a round makes that backup count.
    """

    def __init__(self, task: Task, history: History) -> None:
        self._task, self._archive, self.history = task, task.archive, history
        self._wal = volume.directory_of(history) / "pg_wal"
        # the time of the last record that this volume's server has published
        self._published = volume.VOLUME / f"published-{history.id}"
        self.record, self._has_resumed = history, False
        self.safe_until: float | None = None
        self.damage, self.has_new_backup = "", False
        self._inventory = Inventory(task.archive, history)
        self._mark, self._written_at = Mark(0, 0, ""), 0.0
        # the segment of the last mark that the server has sent
        self._sent_segment = ""
        self._backup = threading.Thread()
        self._backup_failure, self._needs_full_backup = "", False
        self.expiry_failure, self._expiry_tried_at = "", 0.0

    def tend(self) -> None:
        """Raises Failure with what a person should know, or Diverged."""
        # first, or a backup that ends during this round would be begun again
        may_back_up = not self._backup.is_alive()
        if self.has_new_backup:
            self.has_new_backup = False
            self._inventory.doubt()
        pulse, ids = read_pulse(), self._archive.ages()
        if not self._has_resumed:
            self._resume(pulse, has_record=self.history.id in ids)
        elif self._is_waiting():
            refuse_divergence(self._archive, self.record, pulse.segment)
            self._inventory.doubt()
        try:
            self._check_chain(pulse, may_back_up)
        finally:
            self._archive.publish(self.record)
            with contextlib.suppress(OSError):
                volume.write_file(self._published, str(self.record.saved_until))
        if max(ids, default="") > self.history.id:
            raise Failure(
                "another database of this name has taken over the archive. Stop one of them; to go on with this one, "
                f"raise generation and write from: {self._task.service}-{self.history.id}"
            )
        if self._backup_failure:
            raise Failure(f"the base backup failed: {self._backup_failure}")
        if self._sent_segment != self._mark.segment:
            raise Failure("WAL isn't archived, and piles up on the disk")
        if not self._inventory.has_segment(self._sent_segment):
            raise Failure("WAL doesn't arrive in the archive: undo any ALTER SYSTEM of archive_command or archive_mode")

    def _resume(self, pulse: Pulse, *, has_record: bool) -> None:
        stored = self._archive.history(self.history.id) if has_record else self.history
        refuse_divergence(self._archive, stored, pulse.segment)
        self._send_received(stored.saved_segment)
        self.record, self._sent_segment = replace(stored, members=self.history.members), stored.saved_segment
        published = float(self._published.read_text()) if self._published.exists() else 0
        # after another bucket, disk or primary, segments with the right names may still not fit together
        if published != stored.saved_until:
            self.record = replace(self.record, chain_since=int(pulse.at))
            # without the record, nobody knows which files the backups should have
            self._needs_full_backup = not has_record
        self._has_resumed = True

    def _send_received(self, saved_segment: str) -> None:
        """Archive the segments that a former primary has sent to this member, but not to the archive."""
        if not saved_segment:
            return
        received = [each.stem for each in self._wal.glob(f"archive_status/{'?' * 24}.done")]
        archived = self._archive.segments(self.history, saved_segment)
        for name in sorted([*received, *(each.name for each in self._wal.glob("*.history"))]):
            if name > saved_segment and name not in archived:
                # the next base backup makes up for it
                with contextlib.suppress(Failure):
                    run(*self._archive.push_words(self.history), self._wal / name)

    def _check_chain(self, pulse: Pulse, may_back_up: bool) -> None:
        inventory = self._inventory
        inventory.begin_round(self.record)
        self.record = replace(self.record, backup_files=inventory.encoded_counts)
        self._renew_mark(pulse)
        # a new archive takes no WAL before its first backup has begun
        if comes_true(lambda: not self._is_waiting(), PUSH_SECONDS if inventory.backups else 0):
            self._sent_segment = self._mark.segment
            self._advance(pulse)
        lack = self._break_before(self.record.saved_until, self.record.saved_segment)
        has_base = base_of(inventory.backups, self.record.saved_until) is not None
        self.safe_until = self.record.safe_until if has_base and lack is None else 0
        newest_lack = inventory.break_in(inventory.backups[-1], self._sent_segment) if inventory.backups else None
        if found := newest_lack or lack:
            self._note_break(found, pulse)
        self.damage = self._damage_text() if has_damage(inventory.backups, pulse.damage_seen_at) else ""
        if may_back_up and (kind := self._due_backup(pulse, newest_lack)):
            inventory.read_backups()
            self._backup = threading.Thread(target=self._back_up, args=(kind, pulse), daemon=True)
            self._backup.start()
        elif may_back_up and self.expiry_failure and pulse.at >= self._expiry_tried_at + EXPIRY_RETRY_SECONDS:
            self._backup = threading.Thread(target=self._expire, args=(pulse,), daemon=True)
            self._backup.start()

    def _is_waiting(self) -> bool:
        return (self._wal / f"archive_status/{self._mark.segment}.ready").exists()

    def _renew_mark(self, pulse: Pulse) -> None:
        """Each mark costs 16 MB of the disk until it is archived, so there is only one while the archive is away."""
        has_written = pulse.ended_count != self._mark.ended_count
        if has_written:
            self._written_at = pulse.at
        # a backup only counts for the marks after it, and its time is rounded up
        ends = [each.ended_at for each in self._inventory.backups[-1:] if self._mark.at < each.ended_at <= pulse.at + 1]
        if (has_written or ends) and not self._is_waiting():
            comes_true(lambda: time.time() >= max(ends, default=0), 1)
            self._mark = set_mark()

    def _advance(self, pulse: Pulse) -> None:
        mark = self._mark
        base = base_of(self._inventory.backups, mark.at)
        if base and continues(base, self.record, mark.segment) and not self._break_before(mark.at, mark.segment):
            quiet_until = pulse.at if pulse.ended_count == mark.ended_count else 0
            self.record = replace(self.record, saved_until=mark.at, saved_segment=mark.segment, quiet_until=quiet_until)

    def _break_before(self, at: float, segment: str) -> Break | None:
        """Return what would stop a restore to a mark, or one to the end, which may begin with a later backup."""
        backups = self._inventory.backups
        if at and not backups:
            return Break("its base backups", FULL)
        bases = dict.fromkeys(filter(None, (base_of(backups, at), base_of(backups))))
        return next(filter(None, (self._inventory.break_in(each, segment) for each in bases)), None)

    def _note_break(self, found: Break, pulse: Pulse) -> None:
        text = (
            f"the archive lacks {found.lack}, so some times before {time_text(int(pulse.at))} can't be restored. "
            "Unless the option archive was changed, find out what removes files from the bucket"
        )
        self.record = replace(self.record, incident=text, incident_at=pulse.at, reported_segment=self._sent_segment)

    def _damage_text(self) -> str:
        if base_of(self._inventory.backups) is None:
            return "the database has damaged pages, and so has each backup: check the disk, and dump what can be read"
        return (
            "the database has damaged pages, so no backup expires. Check the disk. To rebuild the data from the last "
            f"good backup and the WAL since, stop its clients, raise generation and write from: {self._task.service}"
        )

    def _due_backup(self, pulse: Pulse, newest_lack: Break | None) -> str:
        backups = self._inventory.backups
        scheduled = due_backup(backups, pulse.at, self._written_at, pulse.damage_seen_at)
        if scheduled == FULL or self._needs_full_backup:
            return FULL
        if newest_lack is not None:
            return newest_lack.repair
        is_needed = self._backup_failure or not continues(backups[-1], self.record, pulse.segment)
        return INCREMENTAL if is_needed else scheduled

    def _back_up(self, kind: str, pulse: Pulse) -> None:
        try:
            self._archive.back_up(self.history, PORT, kind)
            self._backup_failure, self._needs_full_backup, self.has_new_backup = "", False, True
        except Failure as failure:
            self._backup_failure = str(failure)
            return
        say(f"made a base backup of the type {kind}")
        self._expire(pulse)

    def _expire(self, pulse: Pulse) -> None:
        self._expiry_tried_at = pulse.at
        try:
            if not has_damage(self._archive.backups(self.history), pulse.damage_seen_at):
                self._archive.expire(self.history, self._task.settings.keep_days)
            self.expiry_failure = ""
        except Failure as failure:
            self.expiry_failure = f"old backups can't expire, so the archive grows: {failure}"
            say(self.expiry_failure)
