"""Changes of settings, members and roles: what is refused, what is undone, and what the user is told."""

from dataclasses import replace

import pytest

from shoal.recipes.postgres import accounts, patroni, primary, serving, task, volume
from shoal.recipes.postgres.applying import HEAD_START_SECONDS
from shoal.recipes.postgres.checking import check
from shoal.recipes.postgres.probation import SETTINGS_SECONDS
from shoal.recipes.postgres.records import Failure, Wish


def check_parameters(site, monkeypatch, members=1, **parameters):
    monkeypatch.setenv("RECIPE_SETTINGS", replace(site.task.settings, parameters=parameters).encode())
    check(task.Task("check"), Wish(17, members))


@pytest.mark.parametrize("patroni_exits", [False, True])
def test_a_failed_way_to_three_members_leaves_one_serving_and_can_be_tried_again(database, patroni_exits):
    database.add_standbys()
    database.others, database.network.passing = {slot: {"has_data": False, "is_ready": False} for slot in (2, 3)}, set()
    if patroni_exits:
        database.programs.failing["-m patroni"] = "it crashes"
    with pytest.raises(Failure, match="goes on alone"):
        database.deploy(members=3)
    database.write("second")
    assert (database.restored(), volume.stored_history().members) == (["first", "second"], 1)
    database.network.passing, database.programs.failing = {"readiness", "primary"}, {}
    database.clock.meanwhile = lambda: (database.reconcile(), database.others.clear())
    database.deploy(members=3)
    database.network.passing.clear()
    database.clock.advance(1000)
    assert database.serving.history.members == 3


def test_a_member_whose_patroni_exits_does_not_go_on_alone_once_another_has_data(three):
    serving.GROWING.touch()
    three.others[2] = {"has_data": False}
    three.server.kill()
    with pytest.raises(SystemExit, match="has exited"):
        three.reconcile()
    assert (volume.stored_history().members, serving.GROWING.exists()) == (3, False)


@pytest.mark.parametrize("excuse", ["", "same settings", "no primary", "it answers", "it recovers"])
def test_a_member_gives_up_new_settings_with_which_it_cannot_start(three, monkeypatch, excuse):
    three.restart(parameters={} if excuse == "same settings" else {"odd": "1"})
    three.network.passing = {"health"} if excuse == "it answers" else set()
    three.others[2] = {"is_primary": excuse != "no primary"}
    monkeypatch.setattr(patroni, "is_recovering", lambda: excuse == "it recovers")
    three.clock.advance(SETTINGS_SECONDS)
    (three.server.directory / "postmaster.pid").unlink()
    if excuse:
        three.clock.advance(1)
    else:
        with pytest.raises(SystemExit, match="with the new settings"):
            three.clock.advance(1)


def test_parameters_of_three_members_are_tried_on_a_standby(three, monkeypatch):
    three.programs.failing["shoal_member@ select pg_is_in_recovery"] = "not in a hot standby"
    with pytest.raises(Failure, match="not in a hot standby; correct"):
        check_parameters(three, monkeypatch, 3, odd="1")
    assert three.programs.ran("@shop_db-1", "set default_transaction_isolation = E'read committed'")


def test_logical_slots_keep_their_level_of_wal(database, monkeypatch):
    database.programs.answers["string_agg(slot_name"] = "search"
    with pytest.raises(Failure, match=r"\(search\): write wal_level: logical"):
        check_parameters(database, monkeypatch, work_mem="9MB")
    check_parameters(database, monkeypatch, wal_level="logical")
    database.programs.answers["pg_file_settings"] = "work_mem\nwal_level"
    check_parameters(database, monkeypatch, work_mem="9MB")
    with pytest.raises(Failure, match="ignore ALTER SYSTEM for wal_level:"):
        check_parameters(database, monkeypatch, 3)
    assert not database.programs.ran("pg_is_in_recovery"), "one member needs no trial on a standby"
    database.programs.failing["@shop_db-1"] = "nobody can log in"
    check_parameters(database, monkeypatch, work_mem="9MB")


@pytest.mark.parametrize(
    ("version", "level", "copies"), [(17, "logical", True), (16, "logical", False), (17, "replica", False)]
)
def test_standbys_copy_logical_slots_where_the_version_can(site, version, level, copies):
    site.restart(parameters={"wal_level": level})
    site.add_standbys()
    site.deploy(version, members=3)
    assert ("sync_replication_slots" in (volume.RUN / "patroni.yaml").read_text()) == copies
    for drops in (False, level == "logical"):
        site.member._care()
        assert bool(site.programs.ran("pg_drop_replication_slot")) == drops
        site.network.passing.add("replica")


@pytest.mark.parametrize(("members", "slots"), [("database", ["left"]), ("three", ["left", "plain"])])
def test_a_slot_that_is_left_behind_or_would_be_lost_is_a_risk(request, members, slots):
    site = request.getfixturevalue(members)
    site.programs.answers["restart_lsn"] = "good|f|true\nleft|t|true\nplain|f|false"
    site.tend()
    assert [line.split()[3] for line in primary.RISKS.read_text().splitlines()] == slots


def test_the_members_role_is_put_right_only_when_it_is_wrong(database):
    for answer in ("1", ""):
        database.programs.answers["useconfig"] = answer
        database.programs.log.clear()
        database.tend()
        assert bool(database.programs.ran("alter role shoal_member")) != bool(answer)


@pytest.mark.parametrize(
    ("access", "rights"),
    [
        ("read", ("login norep", "revoke shoal_writer")),
        ("write", ("grant shoal_writer",)),
        ("replication", ("login rep",)),
    ],
)
def test_a_role_gets_its_access_and_a_former_one_is_locked(database, access, rights):
    (task.SECRETS / "recipe-role-reports").write_text("hunter2\n")
    database.restart()
    database.programs.answers["shobj_description"] = "former\nreports"
    database.deploy(roles={"reports": access})
    verifier = accounts.verifier_of(database.task, "reports", "hunter2")
    assert accounts.is_verifier_of(verifier, "hunter2")
    assert database.programs.ran(*rights, verifier, '"former" nologin', 'privileges for role "shop" grant select')
    assert database.programs.ran("hunter2") == database.programs.ran('"reports" nologin') == []
    database.programs.answers["where rolsuper"] = "postgres\nreports"
    with pytest.raises(Failure, match="exists as a superuser"):
        database.deploy(roles={"reports": access})


def test_a_deployment_says_where_its_data_came_from(database, capsys):
    def notes(**wish):
        capsys.readouterr()
        database.clock.advance(HEAD_START_SECONDS)
        database.deploy(**wish)
        return capsys.readouterr().err.partition("note: ")[2]

    assert notes() == ""
    database.lose_volume()
    told = notes()
    assert told.startswith("the data came from the archive of shop_db, up to 2027-01-15 08:06:")
    assert "generation: 2 with" in told
    assert notes(generation=2, source="nothing").startswith("it began empty")
    assert database.rows == []
    database.programs.answers |= {
        "version_num": "170002",
        "backend_xid": "7|0",
        "passwd is null": "old\npostgres\nshop",
    }
    assert notes(generation=3, imported="plain").endswith("can't log in without a password: old\n")
