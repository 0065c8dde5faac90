import pytest

from shoal.errors import Unavailable
from shoal.lab.lab import Lab


def test_a_lab_is_not_up_while_a_node_does_not_answer(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.lab.state._labs_directory", lambda: tmp_path / "labs")
    monkeypatch.setattr("shoal.lab.kernel.run", lambda *_, **__: "[]")
    monkeypatch.setattr("shoal.lab.lab.check_scratch", lambda path: path)
    monkeypatch.setattr(Lab, "_start", lambda *_: None)
    with pytest.raises(Unavailable, match="m1 doesn't say"):
        Lab.up(name="silent", managers=1, workers=0, scratch=tmp_path / "data")
