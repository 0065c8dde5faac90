"""What a deployment makes of one member's data, and what serves after it has failed."""

import itertools
import json
import signal
from dataclasses import replace

import pytest

from shoal.recipes.postgres import accounts, applying, checking, importing, task, volume
from shoal.recipes.postgres.records import DAY_SECONDS, Failure, Wish
from shoal.recipes.postgres.server import private_server
from shoal.recipes.postgres.storage.archive import SILENCE_SECONDS
from tests.unit.recipes.fake_storage import write_data

# of the password "pencil", with the salt of the example in RFC 7677
VERIFIER = "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$unused:wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="


def test_a_new_database_is_prepared_and_archived_before_clients_reach_it(site, capsys):
    accounts.INIT_SCRIPTS.mkdir()
    for name in ("1.sql.gz", "2.sh", "3.txt"):
        (accounts.INIT_SCRIPTS / name).touch()
    site.deploy(extensions=("vector",))
    drafted = "\n".join(itertools.takewhile(lambda line: "--port=5432" not in line, site.programs.log))
    for step in ('"shop" login createdb', 'create database "shop"', "vector", "zcat", "2.sh", "E'secret'", "type=full"):
        assert step in drafted
        drafted = drafted.partition(step)[2]
    assert not site.programs.ran("3.txt")
    assert site.programs.ran("--port=5432", "vector")
    said = capsys.readouterr().err
    for text in ("ignoring", "creating an empty database, in member 1", "waiting: 0 of 1", "starting PostgreSQL 17"):
        assert text in said
    settings = (site.server.directory / "postgresql.conf").read_text()
    assert "archive_mode = 'on'" in settings
    assert "listen_addresses = '*'" in settings
    assert (site.rows, site.etcd.values, volume.SCRATCH.exists()) == ([], {}, False)
    assert (volume.RUN / "bin").readlink().parent.name == "17"


@pytest.mark.parametrize(("name", "created"), [("postgres", 0), ("shop", 1)])
def test_a_superuser_is_created_unless_it_exists(site, name, created):
    site.restart(user=name, database=name, is_superuser=True)
    site.deploy()
    assert len(site.programs.ran('create role "', "superuser")) == len(site.programs.ran("create database")) == created


def test_an_unchanged_deployment_needs_no_archive_and_restarts_nothing(database):
    server = database.server
    database.network.away |= {"s3", "etcd"}
    database.programs.log.clear()
    database.check()
    applying.apply(database.task, Wish(17))
    assert (database.server, database.programs.ran("initdb"), database.programs.ran("current_setting")) == (
        server,
        [],
        [],
    )
    assert database.programs.ran("E'secret'")
    with pytest.raises(Failure, match="can't be reached"):
        database.check(18)


@pytest.mark.parametrize(("password", "is_set"), [("pencil", False), ("pen", True)])
def test_only_a_changed_password_gets_a_new_verifier(database, password, is_set):
    database.task.password, database.programs.answers["rolpassword"] = password, VERIFIER
    database.deploy()
    assert bool(database.programs.ran(f"E'{password}'")) == is_set
    assert not accounts.is_verifier_of("md5abc", password)


@pytest.mark.parametrize("content", [b"", b"secret\r\n\x01", b"\xff"])
def test_a_password_is_one_line_of_text(site, content):
    (task.SECRETS / "recipe-password").write_bytes(content)
    with pytest.raises(Failure, match="one line of UTF-8"):
        site.restart()


@pytest.mark.parametrize("wish", [{}, {"generation": 2, "source": "shop_db"}])
@pytest.mark.parametrize("setting", ["user", "database"])
def test_an_account_that_the_data_lacks_is_refused(database, setting, wish):
    database.restart(**{setting: "other"})
    with pytest.raises(Failure, match=r'has no "other".* postgres, shop$'):
        database.deploy(**wish)
    assert database.serving.history.generation == 1


@pytest.mark.parametrize(("version", "source"), [(17, ""), (18, ""), (17, "shop_db-1")])
def test_a_restore_has_the_rows_of_its_time(database, version, source):
    moment, former = database.write("second"), database.server
    database.write("third")
    database.deploy(version, generation=2, at=moment, source=source)
    assert database.rows == ["first", "second"]
    assert former.signals == [signal.SIGINT]
    assert (database.server.directory / "postgresql.auto.conf").read_text() == "work_mem = '9MB'\n"
    assert bool(database.programs.ran("pg_upgrade", "--link")) == (version == 18)
    assert not volume.SCRATCH.exists()
    database.deploy(version, generation=3, source="shop_db-1")
    assert database.rows == ["first", "second", "third"], "the earlier generation stays in the archive"
    assert database.serving.history.id.startswith("00003x")


def test_a_restore_of_this_moment_waits_for_its_last_rows(database):
    database.programs.commit("second")
    database.clock.advance(1)
    database.clock.meanwhile = lambda: (database.reconcile(), database.duties.tend())
    moment = database.clock.now
    database.check(generation=2, at=moment)
    assert database.clock.now < moment + SILENCE_SECONDS
    database.deploy(generation=2, at=moment)
    assert database.rows == ["first", "second"]


@pytest.mark.parametrize(
    ("wish", "text"),
    [
        ({"at": 2e9}, "outside the archive"),
        ({"source": "blog_db"}, "no database blog_db"),
        ({"source": "shop_db-7"}, "no database shop_db-7"),
        ({"source": "shop_db", "version": 16}, "can't be downgraded"),
    ],
)
def test_the_check_refuses_a_restore_that_cannot_work(database, wish, text):
    with pytest.raises(Failure, match=text):
        database.check(generation=2, **wish)


def test_an_upgrade_keeps_the_rows_the_origin_and_for_a_day_the_former_directory(database):
    wish = {"generation": 2, "at": database.clock.now}
    database.deploy(**wish)
    database.programs.commit("not archived")
    former = database.server.directory
    database.deploy(18, **wish)
    assert (database.rows, database.serving.history.version) == (["first", "not archived"], 18)
    assert database.programs.ran("18/bin/vacuumdb")
    assert not database.programs.ran("--link")
    for seconds, stays in ((0, True), (1000 * 365 * DAY_SECONDS, False)):
        database.clock.advance(seconds)
        database.member._care()
        assert (former.exists(), len(database.rows)) == (stays, 2)


@pytest.mark.parametrize("step", ["--check", "vacuumdb", "pgbackrest backup"])
def test_a_failed_upgrade_leaves_the_old_version_serving(database, step, capsys):
    server, keys = database.server, set(database.bucket.objects)
    database.programs.failing[step] = "it is broken"
    with pytest.raises(Failure, match="it is broken"):
        database.deploy(18)
    assert (database.rows, database.serving.history.version) == (["first"], 17)
    assert (database.server is server) == (step == "--check")
    assert (list(volume.VOLUME.glob("history-*")), set(database.bucket.objects)) == ([server.directory], keys)
    assert "serves as before" in capsys.readouterr().err


@pytest.mark.parametrize("version", [17, 18])
def test_parameters_are_tried_in_both_versions_of_an_upgrade(database, version):
    database.restart(parameters={"odd": "1"})
    database.programs.failing[f"{version}/bin/postgres"] = "LOG: starting\nFATAL: odd is unknown"
    database.check()
    with pytest.raises(Failure, match=f"{version} has not started: odd is unknown; correct") as refusal:
        database.check(18)
    assert refusal.value.option == "parameters"


def test_changed_parameters_and_extensions_are_tried_before_the_members_get_them(database, monkeypatch):
    database.programs.failing |= {"--odd": "unknown", "create extension": "not available."}
    with pytest.raises(Failure, match="add its package") as refusal:
        database.check(extensions=("vector",))
    assert refusal.value.option == "extensions"
    monkeypatch.setenv("RECIPE_SERVICE", "shop_db-check")
    monkeypatch.setenv("RECIPE_SETTINGS", replace(database.task.settings, parameters={"odd": "1"}).encode())
    with pytest.raises(Failure, match="unknown"):
        checking.check(task.Task("check"), Wish(17))


def test_a_draft_that_does_not_stop_cleanly_fails(site):
    write_data(volume.SCRATCH, [])
    with pytest.raises(Failure, match="is the disk full"), private_server(volume.SCRATCH, 17, {}):
        site.programs.processes[-1].exit_code = 1


def test_a_lost_volume_comes_back_from_the_archive_with_its_latest_rows(database):
    wish = {"generation": 2, "at": database.clock.now}
    database.deploy(**wish)
    written_at = database.write("second")
    database.lose_volume()
    database.check(**wish)
    assert database.clock.now >= written_at + SILENCE_SECONDS
    database.deploy(**wish)
    assert database.rows == ["first", "second"]


def test_the_archive_never_replaces_a_running_service(database, monkeypatch):
    database.lose_volume()
    monkeypatch.setattr(checking, "_is_listening", lambda _host: True)
    with pytest.raises(Failure, match="write generation: 2"):
        database.check()
    database.programs.answers["server_version_num"] = "170002"
    database.check(generation=2, imported="old")


def test_an_archive_that_cannot_be_read_is_not_succeeded(database):
    database.lose_volume()
    stanza = {"status": {"code": 99}, "repo": [{"status": {"message": "bad cipher HINT: more"}}]}
    database.programs.answers["pgbackrest info"] = json.dumps([stanza])
    with pytest.raises(Failure, match=r"RESTIC_PASSWORD changed\? bad cipher$"):
        database.check()


def test_lost_data_is_not_replaced_by_an_empty_database(database):
    volume.remove(database.server.directory)
    database.bucket.lose("")
    database.restart()
    with pytest.raises(Failure, match="the data is gone"):
        database.deploy()
    database.reconcile()
    assert not database.serving.is_running


def test_a_rehearsal_of_the_swarm_writes_nothing_to_the_archive(database, monkeypatch):
    objects, record = dict(database.bucket.objects), database.task.archive.latest()
    monkeypatch.setenv("SHOAL_REHEARSAL", "1")
    database.restart()
    with pytest.raises(Failure, match="has the data of production"):
        database.reconcile()
    database.lose_volume()
    database.clock.meanwhile = lambda: (database.reconcile(), database.task.archive.publish(record))
    database.deploy()
    assert (database.rows, database.bucket.objects.keys()) == (["first"], objects.keys())
    assert "archive" not in (database.server.directory / "postgresql.conf").read_text()
    monkeypatch.delenv("SHOAL_REHEARSAL")
    database.restart()
    with pytest.raises(Failure, match="has the data of a rehearsal"):
        database.reconcile()


@pytest.mark.parametrize(("is_superuser", "user"), [(False, "postgres"), (True, "shop")])
def test_another_service_is_imported(site, is_superuser, user):
    site.restart(is_superuser=is_superuser)
    site.programs.answers |= {"server_version_num": "170002", "backend_xid": "7|0"}
    site.deploy(imported="old")
    assert b"CREATE ROLE shop;\n" in [each.stdin.getvalue() for each in site.programs.processes]
    assert site.programs.ran(f"{user}@old", "server_version_num")
    assert site.programs.ran("vacuumdb")
    assert not site.programs.ran("create database")


def test_statistics_that_autovacuum_would_write_do_not_fail_an_import(site):
    numbers = itertools.count(7)

    def newest_transaction(_line):
        return "7|0" if site.programs.ran("vacuumdb", "postgres@old") else f"{next(numbers)}|0"

    site.programs.answers |= {"server_version_num": "170002", "backend_xid": newest_transaction}
    site.deploy(imported="old")
    assert site.serving.history is not None


@pytest.mark.parametrize(
    ("version", "writes", "failing", "text"),
    [
        ("180001", "", "none", "write version: 18"),
        ("170002", "", "@old", "a network in common"),
        ("170002", "7|0 8|0", "none", "written to meanwhile"),
        ("170002", "7|1 7|1", "none", "written to meanwhile"),
        ("170002", "7|0 7|0", "pg_dumpall", "the import failed: refused"),
        ("170002", "7|0 7|0", "--output=/dev/null", "the import failed: refused"),
    ],
)
def test_an_import_that_would_lose_rows_fails(site, version, writes, failing, text):
    counts = iter(writes.split())
    site.programs.answers |= {"server_version_num": version, "backend_xid": lambda _line: next(counts)}
    site.programs.failing[failing] = "refused"
    with pytest.raises(Failure, match=text):
        site.deploy(imported="old")
    assert site.serving.history is None


def copy_of_volume(site, monkeypatch, version):
    site.restart(volume_import=1)
    site.programs.failing["server_version_num"] = "it has stopped"
    monkeypatch.setattr(importing, "programs_of", lambda version: volume.RUN / ("" if version > 13 else "missing"))
    write_data(directory := importing.COPY / "data", [])
    (directory / "PG_VERSION").write_text(version)
    (directory / "postmaster.pid").touch()
    return directory


def test_a_volume_is_imported_by_its_own_version_without_its_server(site, monkeypatch):
    copy_of_volume(site, monkeypatch, "15\n")
    site.deploy(imported="volume")
    assert site.programs.ran("15/bin/postgres", "--port=5434")
    assert site.programs.ran("pg_dumpall", "--port=5434")
    assert not importing.COPY.exists()


@pytest.mark.parametrize(
    ("version", "file", "text"),
    [
        ("9.6", "x", "PostgreSQL 9 can't be read"),
        ("15", "standby.signal", "that of a standby"),
        ("15", "old/global/pg_control", "has 2 data directories"),
    ],
)
def test_a_volume_that_cannot_be_imported_is_refused(site, monkeypatch, version, file, text):
    path = copy_of_volume(site, monkeypatch, version) / file
    path.parent.mkdir(parents=True, exist_ok=True)
    path.touch()
    with pytest.raises(Failure, match=text):
        site.deploy(imported="volume")
