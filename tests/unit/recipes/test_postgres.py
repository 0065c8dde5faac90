"""The decisions of the recipe's program. `tests/system/postgres` runs it."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from shoal.core.data.backups.repository import parse_repository
from shoal.lib.user_text import as_utf8
from shoal.recipes import postgres
from shoal.recipes.postgres.applying import member_obstacle
from shoal.recipes.postgres.disk_watch import MAX_ROUNDS_WITHOUT_WRITE, DiskWatch
from shoal.recipes.postgres.importing import loadable
from shoal.recipes.postgres.records import DAY_SECONDS, Failure, History, Report, Wish
from shoal.recipes.postgres.server import PUSH_WAL, reset_altered
from shoal.recipes.postgres.steps import RecipeStep, next_step
from shoal.recipes.postgres.storage.archive import Archive
from shoal.recipes.postgres.storage.bucket import Bucket
from shoal.recipes.postgres.storage.chain import Backup, choose_backups, due_backup, holes

SECOND = History("2", generation=2, version=17, members=1, origin="from: a", began_at=200, saved_until=300)
KEYS = b"\nRESTIC_PASSWORD=p\nAWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=key\nAWS_SESSION_TOKEN=token"


def segment(timeline, number):
    return f"{timeline:08X}{number // 256:08X}{number % 256:08X}"


def backup(ended_at, is_full=True):
    return Backup(str(ended_at), is_full, ended_at, segment(1, 255))


@pytest.mark.parametrize(
    ("current", "has_data", "wish", "expected"),
    [
        (None, False, Wish(17), RecipeStep.CREATE),
        (None, False, Wish(17, generation=2), "doesn't exist yet"),
        (None, False, Wish(17, imported="old"), RecipeStep.IMPORT),
        (SECOND, True, Wish(17), "outdated"),
        (SECOND, False, Wish(17), "outdated"),
        (SECOND, True, Wish(17, generation=3), "add at, from or import"),
        (SECOND, True, Wish(17, generation=3, at=5), RecipeStep.RESTORE),
        (SECOND, True, Wish(17, generation=2, source="b"), "write generation: 3"),
        (SECOND, True, Wish(17, generation=2, source="a"), RecipeStep.FINISH),
        (SECOND, False, Wish(17, generation=2, source="a"), RecipeStep.RECOVER),
        (SECOND, True, Wish(16, generation=2), "downgraded"),
        (SECOND, True, Wish(18, generation=2), RecipeStep.UPGRADE),
        (SECOND, True, Wish(18, generation=2, members=3), RecipeStep.GROW),
        (replace(SECOND, members=3), True, Wish(17, generation=2), "members: 3"),
        (replace(SECOND, members=3), False, Wish(17, generation=2), RecipeStep.RECOVER),
    ],
)
def test_the_next_step(current, has_data, wish, expected):
    if isinstance(expected, RecipeStep):
        assert next_step(current, has_data, wish) == expected
    else:
        with pytest.raises(Failure, match=expected):
            next_step(current, has_data, wish)


def test_a_time_belongs_to_the_history_that_served_then():
    first = replace(SECOND, id="1", began_at=60, saved_until=190)
    backups = {first: [backup(50)], SECOND: [backup(180), backup(250)]}
    assert [choose_backups(backups, at)[1][-1].ended_at for at in (185, 249, 250, 0)] == [50, 180, 250, 250]
    for outside in (59, 195, 301):
        with pytest.raises(Failure, match=r"from .*00:01:00\+00 to .*03:10\+00 and from .*03:20\+00 to .*05:00\+00"):
            choose_backups(backups, outside)
    with pytest.raises(Failure, match="no base backup"):
        choose_backups(backups | {SECOND: []}, 0)


def test_holes_and_due_backups():
    whole = [segment(1, 7), segment(1, 255), segment(1, 256), segment(1, 257), segment(2, 258)]
    for missing in whole[1:4]:
        assert holes(set(whole) - {missing}, [backup(0)]) == [missing]
    assert not holes(whole, [backup(0)])
    moments = ((60, 9), (DAY_SECONDS, 9), (DAY_SECONDS, -9), (8 * DAY_SECONDS, -9))
    assert [due_backup([backup(0)], now, written_at, 0) for now, written_at in moments] == ["", "incr", "", "full"]


def test_only_earlier_histories_expire_and_only_when_they_are_old(site):
    class Objects(dict):
        folder, delete = "postgres", dict.__delitem__

        def ages(self, prefix, **_):
            return {key: age for key, age in self.items() if key.startswith(prefix)}

    def objects(**days):
        keys = ("db/histories/{}.json", "db/backup/{}/x", "db/archive/{}/x")
        return Objects({key.format(name): age * DAY_SECONDS for name, age in days.items() for key in keys})

    bucket = objects(a=8, b=6, c=8, d=8)
    Archive(bucket, "db").expire(replace(SECOND, id="c"), 7)
    assert bucket == objects(b=6, c=8, d=8)


def test_a_release_needs_two_members_and_an_upgrade_or_a_recovery_all():
    history = replace(SECOND, members=3).encode()
    two = [Report(slot, "f", history, has_data=True, is_ready=True, is_primary=slot == 2) for slot in (1, 2)]
    assert not member_obstacle(two, RecipeStep.FINISH, 3, "f")
    assert "new settings" in member_obstacle(two, RecipeStep.FINISH, 3, "g")
    assert "2 of 3" in member_obstacle(two, RecipeStep.UPGRADE, 3, "f")
    assert "2 of 3" in member_obstacle([Report(1, "f"), Report(2, "f")], RecipeStep.RECOVER, 3, "f")


def test_an_import_changes_roles_and_never_rows():
    lines = [b"DROP ROLE IF EXISTS a;\n", b"CREATE ROLE postgres;\n", b"GRANT a TO b GRANTED BY me;\n"]
    rest = [b"\\connect x\n", *lines]
    assert list(loadable(lines + rest)) == [b"GRANT a TO b;\n", *rest]


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("line", ["A=b c", "export A = 'b # c' # d\r\n", 'A="b"', "A=b#c", "A=b # c", "A=b=='"])
def test_the_secret_is_read_as_for_other_backups(line, encoding):
    others = "RESTIC_REPOSITORY=s3:https://s3.example/shop\nAWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n"
    content = (others + line.replace("A", "RESTIC_PASSWORD", 1)).encode(encoding)
    assert Bucket(as_utf8(content)).password == parse_repository(content, "").password


@pytest.mark.parametrize(
    "address", [b"/folder", b"s3:http://host.test/bucket", b"s3:https://host.test", b"sftp:a@b:/c"]
)
def test_other_repositories_are_refused(address):
    with pytest.raises(Failure, match="S3 over HTTPS"):
        Bucket(b"RESTIC_REPOSITORY=" + address + KEYS)


def test_signatures_are_those_of_amazons_library():
    request = AWSRequest("PUT", "https://host.test/bucket/a%20b?prefix=c%2Fd", data=b"content")
    S3SigV4Auth(Credentials("id", "key", "token"), "s3", "us-east-1").add_auth(request)
    now = datetime.fromisoformat(request.headers["X-Amz-Date"]).astimezone(UTC)
    bucket = Bucket(b"RESTIC_REPOSITORY=s3:host.test/bucket" + KEYS)
    headers = bucket.signed_headers("PUT", "/bucket/a%20b", "prefix=c%2Fd", b"content", now)
    assert headers["authorization"] == request.headers["Authorization"]


def test_the_program_imports_only_what_its_image_has():
    for path in Path(postgres.__path__[0]).rglob("*.py"):
        for module in re.findall(r"^(?:from|import) (\S+)(?: import |$)", path.read_text(), re.MULTILINE):
            assert module.startswith(postgres.__name__) or module.partition(".")[0] in sys.stdlib_module_names


@pytest.mark.parametrize(("state", "tries_again"), [("ready   ", True), ("stopping", False)])
def test_only_a_server_that_serves_keeps_trying_an_archive_that_is_away(tmp_path, state, tries_again):
    def pushes(*command):
        variables = {"PATH": os.defpath, "PGHOST": str(tmp_path)}
        return subprocess.run(["sh", PUSH_WAL, *command], cwd=tmp_path, env=variables, check=False).returncode == 0

    (tmp_path / "postmaster.pid").write_text(f"7\n{state}\n")
    assert pushes("true")
    assert not pushes("false")
    assert pushes("touch", "tried") == (tmp_path / "tried").exists() == tries_again


@pytest.mark.parametrize(
    ("histories", "timeline", "code", "goes_on"),
    [((9, 16), 10, 45, True), ((9, 16), 16, 45, False), ((9, 16), 10, 49, False), ((), 1, 45, False)],
)
def test_only_a_differing_segment_of_a_former_timeline_is_skipped(tmp_path, histories, timeline, code, goes_on):
    (tmp_path / "pg_wal").mkdir()
    for each in histories:
        (tmp_path / f"pg_wal/{each:08X}.history").touch()
    command = ["sh", PUSH_WAL, "sh", "-c", f"exit {code}", f"pg_wal/{segment(timeline, 57)}"]
    done = subprocess.run(command, cwd=tmp_path, env={"PATH": os.defpath, "PGHOST": str(tmp_path)}, check=False)
    assert (done.returncode == 0) == goes_on


@pytest.mark.parametrize(("members", "times_given_way"), [(1, 0), (3, 1)])
def test_a_member_gives_way_only_after_many_rounds_without_a_write(tmp_path, monkeypatch, members, times_given_way):
    monkeypatch.setattr("shoal.recipes.postgres.volume.VOLUME", tmp_path)
    monkeypatch.setattr("shoal.recipes.postgres.patroni.passes", lambda _check: roles.pop())
    monkeypatch.setattr("signal.alarm", lambda seconds: alarms.append(bool(seconds)))
    given_way, alarms, roles = [], [], [False, True]
    watch = DiskWatch(SimpleNamespace(history=replace(SECOND, members=members), give_way=lambda: given_way.append(1)))
    for _ in range(2):
        watch.probe()
        for _ in range(MAX_ROUNDS_WITHOUT_WRITE):
            watch.judge()
    assert not given_way
    watch.judge()
    assert (len(given_way), alarms) == (times_given_way, [True, False] * times_given_way)


@pytest.mark.parametrize(("first_of_next", "expected"), [(256, []), (257, [segment(1, 256)])])
def test_what_a_former_primary_wrote_after_the_failover_makes_no_hole_and_fills_none(first_of_next, expected):
    segments = [segment(1, 255), segment(1, 257), *(segment(2, number) for number in range(first_of_next, 260))]
    assert holes(segments, [backup(1)]) == expected


def test_undoing_alter_system_leaves_other_settings_in_any_encoding(tmp_path):
    reset_altered(tmp_path, {"timezone"})
    assert not list(tmp_path.iterdir())
    others = "# timezone\nlog_timezone = 'UTC'\nsearch_path = 'bücher'\n".encode("latin-1")
    (path := tmp_path / "postgresql.auto.conf").write_bytes(b"TimeZone = 'Asia/Tokyo'\n" + others)
    reset_altered(tmp_path, {"timezone"})
    assert path.read_bytes() == others
