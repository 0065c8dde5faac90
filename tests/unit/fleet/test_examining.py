"""What `shoal fleet up` makes of the findings of `doctor`."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from shoal.cli.fleet import forming
from shoal.model.status.diagnosis import PROBLEM


def examine(*checks: str) -> tuple[int, list[str]]:
    """Examine a host whose doctor finds these problems, one each time, and then none."""
    left, said = list(checks), []

    def get(_path: str) -> dict:
        return {"Findings": [{"Level": PROBLEM, "Check": left.pop(0), "Text": "bad", "Remedy": "fix"}] if left else []}

    return forming.examine(SimpleNamespace(name="a", shoal=SimpleNamespace(get=get), say=said.append)), said


def test_the_paths_to_a_new_node_get_time(monkeypatch: pytest.MonkeyPatch) -> None:
    assert examine("data path to node 2", "encrypted path to node 2") == (0, ["doctor finds no problem"])
    assert examine("name servers") == (1, ["problem: name servers: bad -> fix"])
    monkeypatch.setattr(forming, "PATH_SECONDS", -1)
    assert examine("data path to node 2")[0] == 1
