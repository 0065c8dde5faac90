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
