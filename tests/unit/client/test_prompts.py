"""Of several logins, only one at a time may ask the user."""

import contextlib
import os
import pty
import termios
import threading
from types import SimpleNamespace

import pytest

from shoal.client import failover, prompts
from shoal.client.ssh import CommandDialer


@pytest.mark.parametrize("first_works", [True, False])
def test_logins_take_turns_and_a_person_may_take_any_time(monkeypatch, first_works):
    attempts, others_have_failed = [], threading.Barrier(3)

    class Failover(failover.FailoverDialer):
        def _ping(self, host, arrived):
            attempts.append((host, may_prompt := self._dialers[host].may_prompt))
            if host == "a" or not may_prompt:
                others_have_failed.wait(60)
            works = may_prompt and (first_works or host != "a")
            arrived.put(failover._Answer(failover._USABLE if works else failover._SILENT, host))

    for name, value in {
        "ANSWER_SECONDS": 0,
        "HEAD_START_SECONDS": 0.001,
        "can_prompt": lambda: True,
        "is_passphrase_asked": bool,
    }.items():
        monkeypatch.setattr(failover, name, value)
    dialer = Failover({host: CommandDialer(list) for host in "abc"})
    dialer._choose()
    assert sorted(attempts[:3]) == [("a", True), ("b", False), ("c", False)]
    assert attempts[3:] == ([] if first_works else [(dialer.host, True)])


@pytest.mark.parametrize(
    ("off", "is_asked"), [(0, False), (termios.ECHO, True), (termios.ECHO | termios.ICANON, False)]
)
def test_a_question_for_a_passphrase_is_told_from_a_pager(monkeypatch, off, is_asked):
    with contextlib.ExitStack() as stack:
        for end in (ends := pty.openpty()):
            stack.callback(os.close, end)
        modes = termios.tcgetattr(ends[1])
        modes[3] &= ~off
        termios.tcsetattr(ends[1], termios.TCSANOW, modes)
        monkeypatch.setattr(prompts, "_TERMINAL", SimpleNamespace(open=lambda *_, **__: os.fdopen(os.dup(ends[1]))))
        assert (prompts.can_prompt(), prompts.is_passphrase_asked()) == (True, is_asked)


def test_a_quiet_login_keeps_its_reason():
    with (
        contextlib.closing(CommandDialer(["sh", "-c", "echo Permission denied >&2"].copy, quiet=True)) as dialer,
        pytest.raises(OSError, match="Permission denied"),
    ):
        dialer.connect()
