"""A primary calls a time saved only if the archive has it, and a rehearsal notices what the archive has lost."""

from dataclasses import replace

import pytest

from shoal.recipes.postgres import primary, volume
from shoal.recipes.postgres.records import DAY_SECONDS, Failure
from shoal.recipes.postgres.saving import archiving, rehearsal
from shoal.recipes.postgres.storage.archive import PERIOD_SECONDS
from shoal.recipes.postgres.storage.bucket import Bucket
from shoal.recipes.postgres.storage.chain import BACKUP_SECONDS, FULL_BACKUP_SECONDS
from tests.unit.recipes.conftest import SECRET


def fails_to_tend(site, text):
    site.clock.advance(1)
    site.programs.commit("more")
    with pytest.raises(Failure, match=text):
        site.tend()


def full_backups(site):
    return [each.is_full for each in site.task.archive.backups(site.serving.history)]


def test_the_saved_time_advances_once_in_a_period(database):
    before, inventories = database.clock.now, database.programs.ran("pgbackrest info")
    database.tend(PERIOD_SECONDS - 1)
    assert database.saved_until == before
    database.tend(1)
    assert database.saved_until == database.task.archive.latest().safe_until == database.clock.now
    assert database.programs.ran("pgbackrest info") == inventories


def test_after_a_hole_nothing_counts_as_saved_until_a_base_backup_succeeds(database):
    before, programs = database.saved_until, database.programs
    database.storage.pushes = "vanishes"
    fails_to_tend(database, "WAL doesn't arrive")
    assert "lacks the WAL segment" in primary.FAILURE.read_text()
    database.storage.pushes, programs.failing["pgbackrest backup"] = "arrives", "no space"
    fails_to_tend(database, "the base backup failed.*no space")
    assert "no space" in primary.FAILURE.read_text()
    assert database.saved_until == database.task.archive.latest().saved_until == before
    programs.failing.clear()
    database.tend()
    database.tend(primary.INCIDENT_SECONDS)
    assert database.saved_until == database.clock.now
    assert not primary.FAILURE.exists()
    database.tend()
    assert full_backups(database) == [True, False]
    database.storage.pushes = "waits"
    fails_to_tend(database, "piles up")
    assert not primary.FAILURE.exists(), "one failure costs nothing yet"


def test_only_one_segment_is_ended_while_the_archive_is_away(database):
    before, database.storage.pushes = database.saved_until, "waits"
    for _ in range(3):
        fails_to_tend(database, "piles up")
    assert len(list(database.server.directory.rglob("*.ready"))) == 1
    assert database.saved_until == before
    database.serving.shut_down()
    database.duties.tend()
    assert not primary.FAILURE.exists(), "only a primary complains"
    assert not primary.RISKS.exists()


def test_a_new_timeline_counts_only_with_a_base_backup_of_its_own(database):
    before, database.storage.timeline = database.saved_until, 2
    database.programs.failing["pgbackrest backup"] = "no space"
    database.restart()
    fails_to_tend(database, "no space")
    assert database.task.archive.latest().saved_until == before
    database.programs.failing.clear()
    database.tend()
    database.tend(0)
    assert database.saved_until == database.clock.now


def test_a_slow_base_backup_is_not_begun_twice(database, monkeypatch):
    started = []
    monkeypatch.setattr(archiving.threading.Thread, "start", lambda *given: started.extend(given))
    monkeypatch.setattr(archiving.threading.Thread, "is_alive", lambda thread: thread in started)
    database.tend(BACKUP_SECONDS)
    database.tend()
    assert (len(started), database.saved_until) == (1, database.clock.now)


def test_a_new_primary_sends_what_the_former_one_has_not(database):
    saved, wal = database.task.archive.latest().saved_segment, database.server.directory / "pg_wal"
    missing = f"{saved[:-2]}FF"
    for name in ("0" * 24, saved, missing):
        (wal / f"archive_status/{name}.done").touch()
    database.restart()
    database.programs.log.clear()
    database.tend()
    (push,) = database.programs.ran("pgbackrest archive-push")
    assert str(wal / missing) in push
    assert database.programs.ran("alter role shoal_member")


def test_base_backups_follow_their_schedule_and_earlier_histories_expire(database):
    former = database.serving.history
    database.deploy(generation=2, at=database.clock.now)
    database.tend(BACKUP_SECONDS)
    assert (full_backups(database), len(database.task.archive.ages())) == ([True, False], 2)
    database.tend(FULL_BACKUP_SECONDS + DAY_SECONDS)
    assert full_backups(database) == [True, False, True]
    assert not [key for key in database.bucket.objects if former.id in key]


def test_a_failed_expiry_is_told_until_another_attempt_succeeds(database):
    programs = database.programs
    programs.failing["pgbackrest expire"] = "access denied"
    programs.log.clear()
    database.tend(BACKUP_SECONDS)
    database.tend()
    assert "access denied" in primary.FAILURE.read_text()
    assert (database.saved_until, len(programs.ran("pgbackrest expire"))) == (database.clock.now, 1)
    programs.failing.clear()
    database.tend(archiving.EXPIRY_RETRY_SECONDS - PERIOD_SECONDS)
    assert not primary.FAILURE.exists()
    database.tend(archiving.EXPIRY_RETRY_SECONDS)
    assert (full_backups(database), len(programs.ran("pgbackrest expire"))) == ([True, False], 2)


def test_an_emptied_bucket_gets_a_base_backup_at_once(database):
    database.bucket.lose("")
    with pytest.raises(Failure):
        database.tend()
    database.tend(0)
    assert (database.restored(), database.saved_until) == (["first"], database.clock.now)


def test_a_later_history_in_the_archive_is_reported(database):
    database.task.archive.publish(replace(database.serving.history, id="00002xother"))
    fails_to_tend(database, "taken over the archive")


def test_a_rehearsal_restores_the_latest_data_and_leaves_nothing(database, capsys):
    rehearsal.rehearse(database.task)
    assert "restored shop_db up to 2027-01-15" in capsys.readouterr().err
    assert not volume.SCRATCH.exists()
    database.clock.advance(rehearsal.MAX_LOSS_SECONDS + 1)
    with pytest.raises(Failure, match="would lose everything since"):
        rehearsal.rehearse(database.task)


@pytest.mark.parametrize(
    ("later_seconds", "text"),
    [(0, "a restore ends at"), (BACKUP_SECONDS, "from 2027-01-15 14:")],
)
def test_a_rehearsal_finds_a_lost_segment(database, later_seconds, text):
    segment = database.task.archive.latest().saved_segment
    database.tend(later_seconds)
    database.bucket.lose(segment)
    with pytest.raises(Failure, match=f"has a hole.*{text}"):
        rehearsal.rehearse(database.task)


@pytest.mark.parametrize(("part", "text"), [("", "has nothing of shop_db"), ("/backup/", "no base backup")])
def test_a_rehearsal_fails_without_a_backup(database, part, text):
    database.bucket.lose(part)
    with pytest.raises(Failure, match=text):
        rehearsal.rehearse(database.task)


@pytest.mark.parametrize(
    ("answer", "text"),
    [
        ((200, b"<html/>"), "doesn't answer like S3"),
        ((200, b"welcome"), "doesn't answer like S3"),
        ((300, b""), "answers 300"),
        ((403, b"<Code>Denied</Code><Message>wrong key</Message>"), "403 .Denied: wrong key"),
    ],
)
def test_no_odd_answer_passes_for_an_empty_archive(site, answer, text):
    site.bucket.refusal = answer
    with pytest.raises(Failure, match=text):
        site.check()


def test_the_secret_describes_the_bucket():
    special = Bucket(SECRET.replace("/bucket", ":9000/bucket/a//b/").encode() + b"AWS_DEFAULT_REGION=north")
    assert (special.port, special.folder, special.region) == (9000, "a/b/postgres", "north")
    with pytest.raises(Failure, match="lacks AWS_ACCESS_KEY_ID:"):
        Bucket(SECRET.replace("ID=i", "ID=").encode())


def test_the_first_failure_after_a_start_is_no_finding_yet(database):
    database.restart()
    database.storage.pushes = "waits"
    for is_told in (False, True):
        fails_to_tend(database, "piles up")
        assert primary.FAILURE.exists() == is_told
