"""Which owners and modes count as set on purpose."""

import pytest

from shoal.core.project_files import rights
from shoal.core.project_files.rights import Rights, lacking_rights, rights_on_purpose, rights_to_send, umask_of

ANN, WEB, DATABASE = (1000, 1000), (33, 33), (999, 999)


@pytest.mark.parametrize(
    ("folder", "file", "umask"),
    [(0o700, 0o600, 0o077), (0o777, 0o666, 0), (0o700, 0o644, 0o022), (0o755, 0o600, 0o022), (0o777, 0o777, 0o022)],
)
def test_a_umask_shows_in_both_the_folder_and_the_file(folder, file, umask):
    assert umask_of(folder, file) == umask


def test_an_owner_is_named_where_it_begins():
    owners = {"": ANN, "a": WEB, "a/b": WEB, "a/c": ANN, "a/c/d": WEB, "a/e": DATABASE, "ab": ANN}
    found = rights_on_purpose(dict.fromkeys(owners, "d:755"), owners, {1000}, 0o022)
    assert found == Rights({"a": WEB, "a/e": DATABASE}, {})


@pytest.mark.parametrize(
    ("umask", "modes"), [(0o022, {"a": 0o700, "b": 0o777}), (0o077, {"b": 0o777}), (0, {"a": 0o700})]
)
def test_a_mode_is_meant_unless_the_umask_gives_it(umask, modes):
    files = {"": "d:755", "a": "d:700", "b": "d:777", "c": "f1:600"}
    assert rights_on_purpose(files, dict.fromkeys(files, ANN), {1000}, umask).modes == modes


def test_a_clone_keeps_the_rights_of_the_paths_that_it_has(monkeypatch):
    deployed = Rights(dict.fromkeys(("a", "b/c", "d", "gone"), WEB), dict.fromkeys(("a", "b", "d", "gone"), 0o777))
    own = Rights({"b": DATABASE}, {"b": 0o700})
    lacking = lacking_rights(own, deployed, dict.fromkeys(("", "a", "b", "b/c", "d"), "d:755"))
    assert rights_to_send(own, lacking, {"d": "project"}) == ({"a": WEB, "b": DATABASE}, {"a": 0o777, "b": 0o700})
    monkeypatch.setattr(rights, "MAX_RIGHTS", 1)
    assert rights_to_send(own, lacking, {}) == ({"a": WEB}, {"a": 0o777})
