"""A manager's two encrypted files change their unlock key together, even if the daemon is killed."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from shoal.ca.tokens import make_unlock_key, parse_unlock_key
from shoal.daemon.swarm import credentials, unlock_change
from shoal.daemon.swarm.credentials import Credentials
from shoal.daemon.swarm.unlock_change import change_unlock_key, finish_change
from shoal.errors import Locked, WrongUnlockKey
from shoal.lib.clock import ManualClock
from shoal.lib.ids import Ids
from shoal.raft import sealing
from shoal.raft.sealing import KeyFile
from tests.unit.daemon.test_credentials import make_credentials

FIRST, SECOND = make_unlock_key(Ids()), make_unlock_key(Ids())


class Killed(BaseException):
    """Raised where the daemon is killed."""


def opens(unlock_key: str, key_file: KeyFile, held: Credentials) -> bool:
    """Return whether a manager can start with this unlock key, or without one if it is empty."""
    try:
        key_file.load(parse_unlock_key(unlock_key) if unlock_key else None)
        if held.is_locked():
            if not unlock_key:
                return False
            held.unlock(unlock_key)
    except (Locked, WrongUnlockKey):
        return False
    return key_file.is_locked() == held.is_locked() == bool(unlock_key)


@pytest.mark.parametrize("writes", range(4))
@pytest.mark.parametrize(("before", "after"), [("", FIRST), (FIRST, SECOND), (FIRST, "")], ids=["on", "other", "off"])
def test_interrupted_change_is_completed_or_has_no_effect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, before: str, after: str, writes: int
) -> None:
    clock = ManualClock(time.time_ns())
    held = make_credentials(tmp_path, clock)
    record, data_key = tmp_path / "change", tmp_path / "data-key"
    key_file = KeyFile(data_key, "cluster")
    key = key_file.load()
    change_unlock_key(record, key_file, held, before)
    assert opens(before, key_file, held)

    write, done = sealing.write_atomically, []

    def write_some(*arguments: object, **keywords: object) -> None:
        if len(done) == writes:
            raise Killed
        done.append(arguments)
        write(*arguments, **keywords)

    with monkeypatch.context() as patch:
        for module in (sealing, credentials, unlock_change):
            patch.setattr(module, "write_atomically", write_some)
        if writes < 3:
            with pytest.raises(Killed):
                change_unlock_key(record, key_file, held, after)
        else:
            change_unlock_key(record, key_file, held, after)

    finish_change(record, data_key, held.files.key)
    assert not record.exists()
    key_file, held = KeyFile(data_key, "cluster"), Credentials(held.files, clock)
    assert opens(before if writes == 0 else after, key_file, held)
    assert key_file.keys == (key,)
    held.client_context()
