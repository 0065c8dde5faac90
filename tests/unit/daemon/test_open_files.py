from __future__ import annotations

import os

import pytest

from shoal.daemon.host.open_files import OpenFiles


def test_count_is_cached(monkeypatch: pytest.MonkeyPatch) -> None:
    listed: list[str] = []

    def look(path: str) -> list[str]:
        listed.append(path)
        return ["0", "1", "2"]

    monkeypatch.setattr(os, "listdir", look)
    monkeypatch.setattr("time.monotonic", lambda: 100.0)
    files = OpenFiles()
    assert [files.count() for _ in range(1000)] == [3] * 1000
    assert listed == ["/proc/self/fd"]
    monkeypatch.setattr("time.monotonic", lambda: 102.0)
    files.count()
    assert len(listed) == 2
