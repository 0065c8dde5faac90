import signal
import sys

from shoal.cli import terminal


def test_the_last_size_counts_if_the_window_changes_during_a_report(monkeypatch):
    window, arrived = [(30, 100)], []

    def resize(height: int, width: int) -> None:
        if len(window) == 1:
            window.append((11, 77))
            signal.raise_signal(signal.SIGWINCH)
        arrived.append((height, width))

    monkeypatch.setattr(terminal, "window_size", lambda: window[-1])
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    with terminal.following_window(resize):
        assert arrived[-1] == (11, 77)
