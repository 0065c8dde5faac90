"""What the image's entry point does for each role."""

import os
from types import SimpleNamespace

import pytest

from shoal.recipes.postgres import __main__ as entry
from shoal.recipes.postgres import importing, volume
from shoal.recipes.postgres.records import Wish


@pytest.fixture
def steps(database, monkeypatch):
    taken = []
    monkeypatch.setattr(os, "environ", os.environ | {"RECIPE_WISH": Wish(18).encode()})
    monkeypatch.setattr(entry, "_become_postgres", lambda: taken.append("not root"))
    monkeypatch.setattr(entry.Member, "run", lambda _member: taken.append("serves"))
    monkeypatch.setattr(os, "execvp", lambda program, _words: pytest.fail(f"it runs {program}"))
    return taken


@pytest.mark.parametrize(("role", "version", "restores"), [("check", 17, 0), ("apply", 18, 0), ("rehearsal", 17, 1)])
def test_each_job_does_its_own_work(database, steps, role, version, restores):
    entry.main(role)
    assert (database.serving.history.version, len(database.programs.ran("pgbackrest restore"))) == (version, restores)
    assert (steps, os.environ["PGBACKREST_REPO1_S3_BUCKET"]) == (["not root"], "bucket")


@pytest.mark.parametrize(("generation", "copies"), [(1, 0), (2, 1)])
def test_a_member_copies_a_volume_only_for_a_generation_that_it_lacks(database, steps, generation, copies):
    database.restart(volume_import=generation)
    importing.COPY.mkdir()
    entry.main("member")
    assert len(database.programs.ran("cp --archive")) == len(database.programs.ran("chown")) == copies
    assert (steps, importing.COPY.exists()) == (["not root", "serves"], False)


def test_the_program_gives_up_root_and_the_variables_of_clients(site, monkeypatch):
    calls = []
    monkeypatch.setattr(os, "environ", {"PGUSER": "shop"})
    monkeypatch.setattr("pwd.getpwnam", lambda _name: SimpleNamespace(pw_uid=7, pw_gid=8))
    for name in ("chown", "setgroups", "setgid", "setuid", "umask", "chdir"):
        monkeypatch.setattr(os, name, lambda *given, name=name: calls.append((name, *given)))
    volume.RUN.rmdir()
    entry._become_postgres()
    assert calls[:2] == [("chown", volume.VOLUME, 7, 8), ("chown", volume.RUN, 7, 8)]
    assert calls[2:] == [("setgroups", []), ("setgid", 8), ("setuid", 7), ("umask", 0o077), ("chdir", volume.RUN)]
    assert (os.environ, volume.RUN.exists()) == ({"HOME": str(volume.RUN)}, True)
    monkeypatch.undo()
