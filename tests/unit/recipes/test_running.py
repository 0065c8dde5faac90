"""What a member's process keeps doing, and how it begins and ends."""

import fcntl
import os
import signal
from unittest.mock import Mock

import pytest

from shoal.recipes.postgres import disk_watch, member, volume
from shoal.recipes.postgres.records import Failure


def test_a_member_begins_every_duty_and_stops_its_server_at_the_end(database, monkeypatch):
    repeated, parts = set(), Mock()
    monkeypatch.setattr(database.member, "_repeat", lambda work, _seconds: repeated.add(work.__name__))
    monkeypatch.setattr(member, "ThreadingTCPServer", parts.server)
    monkeypatch.setattr(member.DiskWatch, "keep_probing", parts.probe)
    monkeypatch.setattr(signal, "signal", parts.signal)
    volume.SCRATCH.mkdir(exist_ok=True)
    database.member.run()
    assert repeated == {"tend", "_care", "measure", "judge", "keep_serving"}
    assert {name for name, *_ in parts.mock_calls} == {"signal", "server", "server().serve_forever", "probe"}
    assert (volume.SCRATCH.exists(), database.server.signals) == (False, [signal.SIGINT])
    with (volume.VOLUME / "lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(Failure, match="another member"):
            database.member.run()


def test_the_disk_is_probed_with_synced_writes_also_after_an_error(three, monkeypatch):
    system, before = Mock(O_WRONLY=os.O_WRONLY, O_CREAT=os.O_CREAT), three.clock.now
    system.fdatasync.side_effect = [OSError, SystemExit]
    monkeypatch.setattr(disk_watch, "os", system)
    monkeypatch.setattr(signal, "alarm", system.alarm)
    with pytest.raises(SystemExit):
        disk_watch.DiskWatch(three.serving).keep_probing()
    assert [name for name, *_ in system.mock_calls] == ["open", "write", "fdatasync", "close"] * 2
    assert three.clock.now == before + disk_watch.ROUND_SECONDS


def test_a_restore_waits_for_a_server_that_is_still_recovering(database, monkeypatch):
    monkeypatch.setattr("shoal.recipes.postgres.server.accepts_clients", Mock(side_effect=[False, False, True]))
    assert database.restored() == ["first"]
