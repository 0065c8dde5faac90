"""No mounted folder gets an env file or a secret's file unasked, and none loses one unasked."""

import pytest

from tests.sim.losses.team import compose, is_quiet, write

PRIVATE = {
    ".env": "A=1",
    ".env.production": "A=2",
    "backups.env": "B=1",
    "conf/web": "C=1",
    "conf/tools": "D=1",
    "keys/db": "horse",
}
PUBLIC = {".env.example": "A=", "conf/nginx": "listen", "site/.env": "THEME=dark"}


def project(choices=(), volumes=(".:/www:ro",)):
    top = {"secrets": {"db": {"file": "keys/db"}}, "x-shoal-files": dict(choices)}
    tools = {"image": "busybox", "profiles": ["tools"], "env_file": [{"path": "conf/tools"}]}
    return {"compose.yaml": compose({"volumes": list(volumes), "env_file": "conf/web"}, top, tools=tools)}


def begin(team, choices=(), **options):
    ann = team.begin({".gitignore": "\n".join(f"/{name}" for name in PRIVATE), **PUBLIC, **project(choices, **options)})
    write(ann, PRIVATE)
    return ann


def test_a_folder_gets_none_of_them_and_each_is_named(team):
    ann = begin(team)
    (ann / "site/link").symlink_to("../keys/db")
    for _ in range(2):
        output = team.deploy(ann)
        assert all(f"./{name}: omit" in output for name in (*PRIVATE, "site/link"))
        assert team.files().keys() == {*PUBLIC, ".gitignore", "compose.yaml", "site/index.html"}


def test_only_the_name_of_the_very_file_sends_it(team):
    team.deploy(begin(team, {".": "send", "./keys": "send", "./.env": "send", "./conf/web": "node"}))
    assert team.files().keys() & PRIVATE.keys() == {".env"}


@pytest.mark.parametrize("is_recorded", [True, False])
@pytest.mark.parametrize("choice", ["send", "omit"])
def test_what_is_live_needs_a_decision(team, monkeypatch, choice, is_recorded):
    ann = begin(team)
    with monkeypatch.context() as earlier_version:
        earlier_version.setattr("shoal.cli.stacks.project_files.read_only.withheld_files", lambda *_: {})
        earlier_version.setattr("shoal.cli.stacks.git.ignore.GitRules.ignores", lambda *_: False)
        if not is_recorded:
            earlier_version.setattr("shoal.cli.stacks.losses.comparison.ReleaseComparison.sources", lambda _: None)
            earlier_version.setattr("shoal.cli.stacks.losses.comparison.ReleaseComparison.is_news", lambda *_: False)
        team.deploy(ann)
    for flags in ("", "--accept-losses", "--dry-run"):
        refusal = team.deploy(ann, flags, fails=True)
        assert "`x-shoal-files: {./.env: send, " in refusal
        assert ", ./keys/db: omit}`" in refusal
    assert team.files().keys() >= PRIVATE.keys()
    write(ann, project({f"./{name}": choice for name in PRIVATE}))
    assert is_quiet(team.deploy(ann))
    assert team.files().keys() & PRIVATE.keys() == (PRIVATE.keys() if choice == "send" else set())


def test_a_list_that_is_too_long_to_store_refuses_nothing_that_was_withheld(team, monkeypatch):
    monkeypatch.setattr("shoal.core.losses.storing.MOUNT_CHARACTERS", 10)
    ann = begin(team)
    team.deploy(ann)
    assert "./conf/web, ./keys/db: not sent" in team.deploy(ann)


def test_a_failed_first_deployment_can_be_repeated(team):
    ann = begin(team)
    write(ann, {"conf/web": "FLAW=crash:1"})
    team.deploy(ann, fails=True)
    write(ann, PRIVATE)
    team.deploy(ann)


def test_a_mount_of_the_very_file_gets_it_and_keeps_its_place_in_the_folder(team):
    ann = begin(team, volumes=[".:/www:ro", "./.env:/www/.env:ro"])
    for _ in range(2):
        team.deploy(ann)
        assert (team.files()[""], team.files()[".env"]) == ("A=1", "")
