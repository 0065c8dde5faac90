"""Random histories of a database and its archive. One rule judges them: whatever was called safe can be restored."""

import contextlib
import random

import pytest

from shoal.recipes.postgres import primary, volume
from shoal.recipes.postgres.records import DAY_SECONDS, Failure
from shoal.recipes.postgres.storage.chain import BACKUP_SECONDS
from tests.seeds import further_seeds
from tests.unit.recipes.fake_storage import change, commits_in

EVENTS_PER_HISTORY = 25


class Life:
    def __init__(self, site, seed):
        self.site, self.random = site, random.Random(seed)
        self.other_bucket, self.put_disk_back = {}, site.snapshot()
        site.bucket.page_keys = 1000

    def write(self):
        self.site.programs.commit(f"row of {self.site.clock.now}")

    def wait(self):
        self.site.clock.advance(self.random.choice([0, BACKUP_SECONDS, 4 * DAY_SECONDS]))

    def lose_segment(self):
        self._lose_one(".zst")

    def lose_backup_file(self):
        self._lose_one("/bundle/")

    def _lose_one(self, part):
        if keys := [key for key in self.site.bucket.objects if part in key]:
            del self.site.bucket.objects[self.random.choice(keys[-4:])]

    def change_bucket(self):
        self.site.bucket.objects, self.other_bucket = self.other_bucket, self.site.bucket.objects
        self.site.restart()

    def take_snapshot(self):
        self.put_disk_back = self.site.snapshot()

    def go_back(self):
        self.put_disk_back()
        if self.random.random() < 0.5:
            self.write_without_archive()

    def write_without_archive(self):
        self.site.bucket.refusal = 503, b""
        for _ in range(2):
            self.pass_round()
            if self.site.serving.is_running:
                self.write()
        self.site.bucket.refusal = None

    def restart(self):
        self.site.restart()

    def toggle_backups(self):
        if not self.site.programs.failing.pop("--pg1-port=5432", None):
            self.site.programs.failing["--pg1-port=5432"] = "no space"

    def toggle_damage(self):
        change(self.site.server.directory, is_damaged=self.random.random() < 0.5)

    def pass_round(self):
        for duty in (self.site.tend, self.site.member._care, self.site.reconcile):
            with contextlib.suppress(Failure):
                duty()

    def judge(self):
        site = self.site
        if not primary.SAVED.exists() or not (until := site.saved_until):
            return
        record = site.task.archive.history(site.serving.history.id)
        at_that_time = site.restored(record, record.safe_until)
        assert until == int(record.safe_until)
        # a restore to the end may go beyond an earlier safe time, into a damaged backup
        if until == int(site.clock.now):
            assert site.restored(record) == at_that_time
        # until a backup of this disk's own, the time is that of the archive's earlier writer
        if until > record.chain_since:
            assert at_that_time == [
                row for at, row in commits_in(site.server.directory) if row and at <= record.safe_until
            ]


EVENTS = [Life.write] * 4 + [Life.lose_segment] * 2 + [Life.change_bucket] * 2 + [Life.wait, Life.lose_backup_file]
EVENTS += [Life.take_snapshot, Life.go_back, Life.write_without_archive, Life.restart]
EVENTS += [Life.toggle_backups, Life.toggle_damage]


@pytest.mark.parametrize("seed", [*range(4), *further_seeds(4, 60, new_count=4)])
def test_whatever_was_called_safe_can_be_restored(database, seed):
    life = Life(database, seed)
    for event in life.random.choices(EVENTS, k=EVENTS_PER_HISTORY):
        print(event.__name__)
        event(life)
        # a chain here has up to two folders of segments, and a round looks at one again
        for _ in range(3):
            life.pass_round()
        if not database.serving.is_running:
            assert not primary.SAVED.exists()
            assert not volume.has_data(database.serving.history) or list(volume.VOLUME.glob("replaced-*"))
            return
        life.judge()
    database.programs.failing.clear()
    change(database.server.directory, is_damaged=False)
    life.write()
    database.clock.advance(BACKUP_SECONDS)
    for _ in range(3):
        life.pass_round()
    if database.task.archive.latest().id == database.serving.history.id:
        life.judge()
        assert database.saved_until == int(database.clock.now), "it mends itself once the faults are over"
