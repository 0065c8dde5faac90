"""Records may be removed while another thread reads them."""

from __future__ import annotations

from shoal.lib.disk import set_aside


def test_only_what_exists_is_set_aside(tmp_path, monkeypatch):
    aside = []
    monkeypatch.setattr(set_aside, "set_aside", lambda path, _reason: aside.append(path.name))
    (tmp_path / "whole").write_text("1")
    (tmp_path / "torn").write_text("{")
    paths = [tmp_path / name for name in ("whole", "torn", "removed")]
    assert (set_aside.read_records(paths, int), aside) == ({tmp_path / "whole": 1}, ["torn"])
