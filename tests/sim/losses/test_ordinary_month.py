"""What a team does in any month bothers nobody, and the mistakes that look like it are named."""

import json

import pytest

from tests.sim.losses.team import commit, compose, git, is_quiet, write
from tests.sim.losses.test_losses import WORKER, with_variables


def deployed(team, committed=(), ignored=(), flags=""):
    ann = team.begin({".gitignore": "\n".join(ignored), **dict(committed)})
    write(ann, dict(ignored))
    team.deploy(ann, flags)
    return ann


def test_an_amended_commit_is_not_lost_but_a_dropped_one_is(team):
    ann = team.begin()
    commit(ann, {"site/fix": "typo"})
    team.deploy(ann)
    for text in ("better", "right"):
        write(ann, {"site/fix": text})
        git(ann, "commit", "-qa", "--amend", "--no-edit")
    assert is_quiet(team.deploy(ann, "--dry-run"))
    git(ann, "reset", "-q", "--hard", "HEAD~")
    assert "loses commits" in team.deploy(ann, "--dry-run")


def test_a_branch_may_be_squashed_into_one_that_has_moved_on(team):
    ann = team.begin()
    git(ann, "switch", "-qc", "fix")
    commit(ann, {"site/a": "1"})
    commit(ann, {"site/b": "2"})
    team.deploy(ann)
    git(ann, "switch", "-q", "main")
    commit(ann, {"README": "", "site/a": "1"})
    assert "loses commits" in team.deploy(ann, "--dry-run")
    commit(ann, {"site/b": "2", "README": "squashed"})
    assert is_quiet(team.deploy(ann, "--dry-run"))


@pytest.mark.parametrize(
    ("flags", "text"),
    [
        ("--env-file", "KEY=live"),
        pytest.param("-c compose.yaml -c", "services: {web: {environment: [KEY=live]}}", marks=pytest.mark.long),
    ],
)
def test_a_file_that_a_commit_renames_must_still_be_named(team, flags, text):
    ann = deployed(team, {"compose.yaml": with_variables("KEY=${KEY:-dev}"), "old": text}, flags=f"{flags} old")
    commit(ann, {"old": None, "new": text})
    assert f"{flags} new" in team.deploy(ann, fails=True)
    assert is_quiet(team.deploy(ann, f"{flags} new"))
    assert team.variables()["KEY"] == "live"


@pytest.mark.long
def test_an_env_file_may_be_temporary_or_behind_a_link(team):
    ann = deployed(team, {"compose.yaml": with_variables("KEY=${KEY:-dev}")}, {"live": "KEY=1"}, "--env-file live")
    commit(ann, {"site/new": ""})
    write(team.root, {"temporary": "KEY=1"})
    assert is_quiet(team.deploy(team.clone("ci", "--depth=1"), f"--env-file {team.root}/temporary"))
    assert "add --env-file live" in team.deploy(ann, fails=True)
    link = team.root / "current"
    link.symlink_to(ann)
    assert is_quiet(team.deploy(link, f"--env-file {link}/live"))


@pytest.mark.long
def test_a_service_whose_profile_is_renamed_is_named_once(team):
    ann = deployed(team, {"compose.yaml": compose(worker=WORKER | {"profiles": ["old"]})}, flags="--profile old")
    commit(ann, {"compose.yaml": compose(worker=WORKER | {"profiles": ["new"]})})
    assert "add --profile new" in team.deploy(ann, "--profile old")
    assert is_quiet(team.deploy(ann, "--profile old"))
