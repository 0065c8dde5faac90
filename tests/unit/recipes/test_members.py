"""What members do by themselves, and how three of them agree on their data."""

import json
import signal
import socket
from dataclasses import replace
from types import SimpleNamespace

import pytest

from shoal.recipes.postgres import applying, member, patroni, volume
from shoal.recipes.postgres.changes import take_step
from shoal.recipes.postgres.member import RECOVERY_RETRY_SECONDS
from shoal.recipes.postgres.peers import signed, verified
from shoal.recipes.postgres.records import DAY_SECONDS, Failure, History, Order, Report, Wish
from shoal.recipes.postgres.serving import AGREEMENT_SECONDS, HISTORY_KEY
from shoal.recipes.postgres.storage.archive import RivalWriter


def care_after(site, seconds=0):
    site.clock.advance(seconds)
    site.member._care()
    site.reconcile()


def shared_settings(site):
    return json.loads(site.etcd.values[f"/service/{site.serving.history.id}/config"])


def agreed(site):
    return History.decode(site.etcd.values[HISTORY_KEY])


def test_a_member_without_data_restores_the_archive_and_tries_ever_more_rarely(database):
    database.lose_volume()
    database.programs.failing["pgbackrest restore"] = "no space"
    for seconds, attempts in ((DAY_SECONDS, 1), (1, 1), (RECOVERY_RETRY_SECONDS, 2), (RECOVERY_RETRY_SECONDS + 1, 2)):
        care_after(database, seconds)
        assert len(database.programs.ran("pgbackrest restore")) == attempts
    database.programs.failing.clear()
    care_after(database, RECOVERY_RETRY_SECONDS)
    assert database.rows == ["first"]


@pytest.mark.parametrize("reason", ["empty archive", "second slot", "import", "has_data", "is_busy", "away"])
def test_a_member_restores_nothing_while_there_may_be_better_data(three, reason):
    three.lose_volume(volume_import=2 if reason == "import" else 1)
    three.others = {slot: {"has_data": False} for slot in (2, 3)}
    if reason == "empty archive":
        three.bucket.lose("")
    elif reason == "second slot":
        three.serving.slot = 2
    elif reason == "away":
        three.network.away.add("db-3")
    elif reason != "import":
        three.others[3][reason] = True
    three.member._care()
    assert three.member.report().order_id == ""


def test_an_order_is_refused_while_another_member_may_have_the_data(three):
    three.lose_volume()
    with pytest.raises(Failure, match="another member may have the data"):
        take_step(three.task, three.serving, Wish(17, members=3))


def test_an_order_that_follows_the_members_own_recovery_waits_for_the_server(database):
    database.lose_volume()
    database.member._care()
    assert not database.serving.is_running
    database.clock.meanwhile = database.reconcile
    take_step(database.task, database.serving, Wish(17))
    assert database.serving.passes("primary")


def test_a_member_never_takes_over_from_a_database_that_it_has_seen_running(database):
    record = database.task.archive.latest()
    database.lose_volume()
    database.clock.meanwhile = lambda: database.clock.now % 10 < 2 and database.task.archive.publish(record)
    with pytest.raises(RivalWriter):
        database.check()
    care_after(database)
    assert "another database named shop_db" in database.member.report().failure
    database.clock.meanwhile = database.reconcile
    care_after(database, DAY_SECONDS)
    assert not database.serving.is_running


def test_an_outdated_volume_stays_refused_while_the_archive_is_away(database):
    database.task.archive.publish(replace(database.serving.history, id="00002xother"))
    database.restart()
    for _ in range(2):
        with pytest.raises(Failure, match="is outdated"):
            database.reconcile()
        database.network.away.add("s3")


def test_a_member_starts_without_the_archive_and_ends_with_its_server(database):
    altered = database.server.directory / "postgresql.auto.conf"
    altered.write_text("archive_mode = 'off'\n")
    database.network.away.add("s3")
    database.restart()
    assert not database.member.report().is_ready
    database.reconcile()
    assert (database.rows, altered.read_text()) == (["first"], "")
    database.server.kill()
    assert not database.member.report().is_ready
    with pytest.raises(SystemExit, match="the server has exited"):
        database.reconcile()


def test_a_server_that_waits_for_its_archive_is_stopped_at_last(database):
    database.server.hangs = True
    database.serving.shut_down()
    assert database.programs.ran("pg_ctl stop -mi")
    assert database.server.signals == [signal.SIGINT, signal.SIGKILL]


def test_a_duty_goes_on_after_any_error_and_says_each_once(site, capsys):
    errors = [Failure("away"), Failure("away"), OSError("full"), KeyError("odd")]

    def duty():
        if errors:
            raise errors.pop(0)
        site.member._ending.set()

    site.member._repeat(duty, 0)
    said = capsys.readouterr().err
    assert said.startswith("away\nfull\nTraceback")
    assert said.endswith("KeyError: 'odd'\n\n")


def test_an_order_is_carried_out_once_and_must_be_signed(database):
    database.programs.log.clear()
    for _ in range(2):
        database.member.take(Order("same", Wish(17).encode()))
    assert len(database.programs.ran("rolpassword")) == 1
    assert verified(database.task, signed(database.task, "order") + b"!") is None
    database.network.members["shop_db-1"] = lambda _body: (403, b"")
    with pytest.raises(Failure, match="RESTIC_PASSWORD differs"):
        database.check()


def test_commits_need_a_second_member_only_once_there_is_one(database):
    database.restart(parameters={"max_connections": "50", "work_mem": "9MB"})
    database.add_standbys()
    database.deploy(members=3)
    assert (database.rows, agreed(database).members) == (["first"], 3)
    assert shared_settings(database)["postgresql"]["parameters"] == {"max_connections": "50", "wal_keep_size": "512MB"}
    for is_strict in (False, True):
        care_after(database)
        assert shared_settings(database)["synchronous_mode_strict"] is is_strict
        database.network.passing.add("synchronous")


def test_a_new_database_of_three_is_strict_from_the_start(three):
    assert shared_settings(three)["synchronous_mode_strict"] is True
    settings = json.loads((volume.RUN / "patroni.yaml").read_text())
    assert "bootstrap" not in settings
    assert settings["postgresql"]["use_pg_rewind"]
    three.network.passing.remove("primary")
    assert (three.member.report().is_ready, three.member.report().is_primary) == (True, False)


@pytest.mark.parametrize(("away", "text"), [("etcd", "two running tasks of shop_db-etcd"), ("db-3", "2 of 3 members")])
def test_a_deployment_says_once_what_it_waits_for_and_gives_up(database, away, text, capsys):
    database.add_standbys()
    database.network.away.add(away)
    began_at = database.clock.now
    with pytest.raises(Failure, match=f"{text}.*deploy again"):
        database.deploy(members=3)
    assert database.clock.now > began_at + applying.PATIENCE_SECONDS
    assert capsys.readouterr().err.count(text) == 1


@pytest.mark.parametrize("state", [{"has_data": False, "is_ready": False}, {"is_busy": True}])
def test_a_member_may_take_any_time_to_copy_or_change_data(three, state):
    done_at, three.others = three.clock.now + applying.PATIENCE_SECONDS + 9, {2: state, 3: state}
    three.clock.meanwhile = lambda: three.clock.now > done_at and three.others.clear()
    three.deploy(members=3)
    assert not three.others


def test_an_order_fails_if_its_member_stays_silent(database):
    answer = database.network.members["shop_db-1"]
    database.network.members["shop_db-1"] = lambda body: (0, b"") if verified(database.task, body) else answer(body)
    began_at = database.clock.now
    with pytest.raises(Failure, match="member 1 no longer answers"):
        database.deploy()
    assert database.clock.now > began_at + applying.PATIENCE_SECONDS


def test_an_upgrade_of_three_needs_both_standbys_to_stop(three):
    former = three.server
    three.others[3] = {"encoded_history": three.serving.history.encode()}
    with pytest.raises(Failure, match="a member has failed during the upgrade"):
        three.deploy(18, members=3)
    three.clock.advance(AGREEMENT_SECONDS)
    assert (three.server, agreed(three).paused_by) == (former, 0)
    three.others.clear()
    three.network.away.add("etcd-1")
    three.deploy(18, members=3)
    assert (three.rows, agreed(three).version, former.signals) == (["first"], 18, [signal.SIGTERM])


def test_a_member_pauses_for_anothers_upgrade_and_then_follows_it(three):
    three.etcd.put(HISTORY_KEY, replace(agreed(three), paused_by=2).encode())
    three.clock.advance(AGREEMENT_SECONDS)
    assert not three.serving.is_running
    earlier, later = agreed(three), History("00002xnew", 1, 18, 3)
    three.etcd.put(HISTORY_KEY, later.encode())
    three.clock.advance(AGREEMENT_SECONDS)
    assert (three.serving.is_running, volume.stored_history()) == (True, later)
    three.etcd.put(HISTORY_KEY, earlier.encode())
    with pytest.raises(Failure, match="etcd is outdated"):
        three.clock.advance(AGREEMENT_SECONDS)


def test_an_empty_member_joins_the_others(three):
    three.lose_volume()
    three.clock.advance(AGREEMENT_SECONDS)
    assert (three.serving.is_running, three.serving.history) == (True, agreed(three))


def test_a_member_does_not_start_behind_another(three):
    three.others[2] = {"encoded_history": History("00002xnew", 1, 18, 3).encode()}
    three.restart()
    with pytest.raises(Failure, match="is outdated"):
        three.clock.advance(AGREEMENT_SECONDS)


def test_an_emptied_etcd_gets_the_latest_history_once_all_members_answer(three):
    later = History("00002xnew", 1, 18, 3)
    three.etcd.values.clear()
    three.others[3], three.network.away = {"encoded_history": later.encode()}, {"db-3"}
    with pytest.raises(Failure, match="all members must answer"):
        three.clock.advance(AGREEMENT_SECONDS)
    three.network.away.clear()
    three.clock.advance(AGREEMENT_SECONDS)
    assert agreed(three) == later


def test_of_two_changes_only_one_takes_effect(three):
    three.serving.begin_change(3)
    three.etcd.put(HISTORY_KEY, History("00002xtheirs", 2, 17, 3).encode())
    with pytest.raises(Failure, match="another member has changed"):
        three.serving.switch(History("00002xours", 2, 17, 3))


@pytest.mark.parametrize(("holder", "ready", "gives_way"), [(1, {2}, True), (1, set(), False), (2, {2, 3}, False)])
def test_only_a_primary_with_a_ready_standby_gives_way(three, holder, ready, gives_way):
    three.etcd.put(lock := f"/service/{three.serving.history.id}/leader", f"shop_db-{holder}")
    three.others = {slot: {"is_ready": slot in ready} for slot in (2, 3)}
    three.serving.give_way()
    assert (bool(three.server.signals), lock not in three.etcd.values) == (gives_way, gives_way)


@pytest.mark.parametrize("excuse", ["", "no primary", "it replays", "it receives", "no server", "it is ready"])
def test_only_a_standby_that_is_stuck_copies_the_data_again(three, monkeypatch, excuse):
    three.network.passing = {"readiness"} if excuse == "it is ready" else set()
    three.others[2] = {"is_primary": excuse != "no primary"}
    three.programs.answers["pg_stat_replication"] = "1" if excuse == "it receives" else ""
    positions = iter({"it replays": "abc", "no server": ""}.get(excuse, "aaa"))
    monkeypatch.setattr(patroni, "_replayed_segment", lambda: next(positions, ""))
    care_after(three)
    care_after(three, patroni.STUCK_SECONDS)
    assert three.network.orders == []
    care_after(three, 1)
    assert three.network.orders == ([] if excuse else [("127.0.0.1", "/reinitialize", {"force": True})])


@pytest.mark.parametrize("restart_helps", [True, False])
def test_lower_limits_restart_the_primary_first_and_only_once(three, restart_helps):
    def has_restarted(line):
        return any(f"@{host} " in line for host, *_ in three.network.orders)

    three.programs.answers["current_setting"] = lambda line: "" if has_restarted(line) and restart_helps else "1"
    three.programs.answers["start_time"] = lambda line: str(has_restarted(line) or "@shop_db-1" not in line)
    three.others[3], three.network.away = {"has_data": False}, {"db-2"}
    three.clock.meanwhile = three.network.away.clear
    if restart_helps:
        three.deploy(members=3)
    else:
        with pytest.raises(Failure, match="shop_db-1 doesn't run with the lower limits"):
            three.deploy(members=3)
    assert [host for host, *_ in three.network.orders] == ["shop_db-1", "shop_db-2"][: 1 + restart_helps]


def test_a_former_member_stays_out_of_a_database_that_went_on_alone(three):
    three.etcd.values.clear()
    three.others[2] = {"encoded_history": History("00002xalone", 1, 17, 1).encode()}
    with pytest.raises(Failure, match="runs alone"):
        three.clock.advance(AGREEMENT_SECONDS)
    assert three.etcd.values == {}


def request(site, monkeypatch, line, body=b""):
    """Return the status and the body with which the member's own server answers."""
    monkeypatch.setattr(member, "ThreadingTCPServer", lambda _address, handler: SimpleNamespace(handler=handler))
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.sendall(f"{line} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)
        member._control_server(site.member).handler(theirs, ("", 0), None)
        theirs.close()
        head, _, answer = ours.recv(1 << 16).partition(b"\r\n\r\n")
    return int(head.split()[1]), answer


def test_a_member_answers_checks_and_signed_orders(three, monkeypatch):
    three.network.passing.remove("primary")
    lines = ("GET /readiness", "GET /primary", "POST /")
    assert [request(three, monkeypatch, line)[0] for line in lines] == [200, 503, 403]
    _, answer = request(three, monkeypatch, "POST /", signed(three.task, Order("new", Wish(17, 3).encode()).encode()))
    assert Report.decode(verified(three.task, answer)).order_id == "new"


def test_a_running_member_looks_at_etcd_rarely_unless_it_is_asked(three, monkeypatch):
    three.etcd.put(HISTORY_KEY, replace(agreed(three), paused_by=2).encode())
    for is_running in (True, False):
        three.reconcile()
        assert three.serving.is_running == is_running
        request(three, monkeypatch, "POST /", signed(three.task, ""))
