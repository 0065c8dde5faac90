"""What a primary says and does when its archive loses files, its pages are damaged, or its disk goes back in time."""

import contextlib
import json

import pytest

from shoal.recipes.postgres import primary, volume
from shoal.recipes.postgres.records import DAY_SECONDS, HOUR_SECONDS, Failure
from shoal.recipes.postgres.saving.rehearsal import rehearse
from shoal.recipes.postgres.storage.archive import RivalWriter
from shoal.recipes.postgres.storage.chain import BACKUP_SECONDS
from tests.unit.recipes.fake_storage import change


def backups(site):
    return site.task.archive.backups(site.serving.history)


def pass_rounds(site, count):
    for _ in range(count):
        with contextlib.suppress(Failure):
            site.tend()


def damage(site):
    change(site.server.directory, is_damaged=True)
    site.write("second")
    site.tend(BACKUP_SECONDS)
    site.tend()


@pytest.mark.parametrize(
    ("part", "lack", "is_full"),
    [
        ("FB-", "the WAL segment 0000000100000000000000FB", False),
        ("/bundle/", "files of", True),
        ("/backup/", "files", True),
    ],
)
def test_a_break_is_told_at_once_and_mended_by_a_base_backup(database, part, lack, is_full):
    database.bucket.lose(part)
    database.tend()
    assert (database.saved_until, [each.is_full for each in backups(database)]) == (0, [True, is_full])
    database.tend(1)
    assert (database.saved_until, database.restored()) == (database.clock.now, ["first"])
    assert f"the archive lacks {lack}" in primary.FAILURE.read_text()
    database.restart()
    database.tend(primary.INCIDENT_SECONDS)
    assert not primary.FAILURE.exists()
    assert f"risk: the archive lacks {lack}" in primary.RISKS.read_text()
    rehearse(database.task)
    database.tend(7 * DAY_SECONDS)
    assert primary.RISKS.read_text() == ""


def test_a_file_that_is_lost_during_a_restart_is_missed(database):
    database.restart()
    database.bucket.lose("/bundle/")
    database.tend()
    assert database.saved_until == 0


@pytest.mark.parametrize(("lost", "is_full"), [("no file", False), ("histories/", True)])
def test_an_archive_that_this_volume_has_not_written_last_gets_a_base_backup(database, lost, is_full):
    (published,) = volume.VOLUME.glob("published-*")
    published.write_text("7")
    database.bucket.lose(lost)
    database.restart()
    pass_rounds(database, 3)
    assert ([each.is_full for each in backups(database)], database.saved_until) == ([True, is_full], database.clock.now)


def test_the_record_of_the_previous_release_is_read(database):
    (key,) = (each for each in database.bucket.objects if "histories/" in each)
    record, moment = json.loads(database.bucket.objects[key][0]), database.clock.now
    known = "id generation version members origin began_at is_rehearsal saved_until saved_segment paused_by"
    database.bucket.put(key, json.dumps({name: record[name] for name in known.split()}).encode())
    database.restart()
    database.write("second")
    assert (database.restored(at=moment), database.restored()) == (["first"], ["first", "second"])


def test_a_round_costs_the_same_in_an_old_archive(database):
    def listed_in_a_round():
        database.write("more")
        database.tend(BACKUP_SECONDS)
        pass_rounds(database, 3)
        before = database.bucket.listed_count
        database.tend()
        return database.bucket.listed_count - before

    costs = []
    for _ in range(4):
        database.clock.advance(7 * DAY_SECONDS)
        costs.append(listed_in_a_round())
    assert costs[-1] <= costs[0]


def test_an_idle_database_ends_no_segment_and_each_of_its_times_can_be_restored(database):
    database.tend(BACKUP_SECONDS)
    database.tend()
    keys = set(database.bucket.objects)
    for _ in range(4):
        database.tend(BACKUP_SECONDS)
    assert (set(database.bucket.objects), database.saved_until) == (keys, quiet := database.clock.now)
    assert database.restored(at=quiet) == ["first"]
    rehearse(database.task)
    database.write("second")
    assert (database.restored(at=quiet), database.restored()) == (["first"], ["first", "second"])


def test_a_full_server_is_archived_and_backed_up(database):
    database.programs.is_full = True
    database.write("second")
    database.tend(BACKUP_SECONDS)
    assert (database.saved_until, len(backups(database))) == (database.clock.now, 2)


def test_the_last_good_backup_stays_and_serves_while_pages_are_damaged(database):
    (good,) = backups(database)
    damage(database)
    for _ in range(3):
        database.tend(8 * DAY_SECONDS)
    assert (backups(database)[0], database.restored()) == (good, ["first", "second"])
    assert "raise generation and write from: shop_db" in primary.FAILURE.read_text()
    change(database.server.directory, is_damaged=False)
    database.programs.commit("mended")
    database.tend(HOUR_SECONDS + 1)
    database.tend()
    assert (good in backups(database), primary.FAILURE.exists()) == (False, False)


def test_damaged_data_is_never_safe_but_better_than_none(database, capsys):
    damage(database)
    database.bucket.lose("FB-")
    pass_rounds(database, 2)
    assert database.saved_until == 0
    with pytest.raises(Failure, match="the restored data has damaged pages"):
        rehearse(database.task)
    database.lose_volume()
    database.deploy()
    assert (database.rows, database.saved_until) == (["first", "second"], 0)
    assert "It has damaged pages" in capsys.readouterr().err
    assert "so has each backup" in primary.FAILURE.read_text()


def test_damage_that_the_server_has_seen_counts_until_a_full_backup_is_good(database):
    database.programs.damage_seen_at = database.clock.now
    database.tend()
    assert ("damaged pages" in primary.FAILURE.read_text(), len(backups(database))) == (True, 1)
    database.tend(HOUR_SECONDS)
    database.tend()
    assert ([each.is_full for each in backups(database)], primary.FAILURE.exists()) == ([True, True], False)


def test_a_disk_that_has_gone_back_ends_with_the_rows_of_the_archive(database):
    put_back = database.snapshot()
    database.write("second")
    put_back()
    database.reconcile()
    database.restart()
    database.network.away.add("s3")
    database.reconcile()
    assert not database.serving.is_running, "it remembers that"
    database.network.away.clear()
    database.member._care()
    database.write("third")
    assert database.rows == database.restored() == ["first", "second", "third"]
    assert "the data came from the archive of shop_db, up to 2027" in primary.RISKS.read_text()


def serve_from_an_older_disk(site, ended_segments=0):
    put_back = site.snapshot()
    site.write("second")
    put_back()
    site.bucket.refusal = 503, b""
    site.clock.advance(60)
    site.programs.commit("other")
    for _ in range(ended_segments):
        site.storage.end_segment(site.server.directory, site.server.archive_flags)
    site.bucket.refusal = None


@pytest.mark.parametrize("ended_segments", [0, 3])
@pytest.mark.parametrize("restarts", [False, True])
def test_an_older_disk_that_has_taken_rows_keeps_them_and_so_does_the_archive(database, ended_segments, restarts):
    serve_from_an_older_disk(database, ended_segments)
    former = database.task.archive.latest()
    if restarts:
        database.restart()
    pass_rounds(database, 4)
    assert database.rows == database.restored() == ["first", "other"]
    assert (database.restored(former), database.saved_until) == (["first", "second"], int(database.clock.now))
    assert f"from: shop_db-{former.id}" in primary.FAILURE.read_text()


def test_a_copy_of_the_disk_never_takes_the_archive_from_the_running_original(database):
    serve_from_an_older_disk(database)
    record = database.task.archive.latest()
    database.clock.meanwhile = lambda: database.clock.now % 10 < 2 and database.task.archive.publish(record)
    database.task.archive.publish(record)
    with pytest.raises(RivalWriter):
        database.tend()
    assert database.serving.history.id == record.id


def test_three_members_that_have_diverged_call_nothing_safe(three):
    serve_from_an_older_disk(three)
    pass_rounds(three, 2)
    assert ("gone back in time" in primary.FAILURE.read_text(), primary.SAVED.exists()) == (True, False)
