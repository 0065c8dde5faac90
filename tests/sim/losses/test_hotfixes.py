"""Ann deploys a branch. It reaches the main branch under other ids, or it doesn't, and CI never gets her commits."""

import pytest

from tests.sim.losses.team import commit, git, is_quiet, write

LINES = "\n".join("123456789")


@pytest.fixture
def ann(team, monkeypatch):
    folder = team.begin({"site/old": "", "site/lines": LINES})
    git(folder, "switch", "-qc", "fix")
    commit(folder, {"site/lines": LINES.replace("1", "one"), "site/old": None}, "Spell it out")
    commit(folder, {"site/fix": "1"}, "Stop charging twice")
    team.deploy(folder)
    git(folder, "switch", "-q", "main")
    monkeypatch.setenv("GIT_COMMITTER_DATE", "2090-01-01T00:00:00Z")
    return folder


def jobs(team):
    return team.clone("shallow", "--depth=1"), team.clone("whole", "--single-branch")


@pytest.mark.parametrize("has_moved_on", [False, True])
@pytest.mark.parametrize("way", ["merge --squash fix", "cherry-pick main..fix"])
def test_a_squashed_or_rebased_hotfix_stops_no_job(team, ann, way, has_moved_on):
    if has_moved_on:
        commit(ann, {"site/other": ""})
    git(ann, *way.split())
    write(ann, {"README": "asked for in the review"})
    commit(ann)
    if has_moved_on:
        commit(ann, {"site/fix": "2"})
    for job in jobs(team):
        assert is_quiet(team.deploy(job, "--dry-run"))


def test_it_may_be_rebased_onto_another_change_of_its_file(team, ann):
    commit(ann, {"site/lines": LINES.replace("9", "nine")})
    git(ann, "cherry-pick", "main..fix")
    for job in jobs(team):
        assert is_quiet(team.deploy(job, "--dry-run"))


@pytest.mark.parametrize("commit_count", [1, 3])
def test_one_that_was_never_merged_stops_every_job(team, ann, commit_count):
    for number in range(commit_count):
        commit(ann, {"site/other": str(number)})
    for job in jobs(team):
        assert "Stop charging twice" in team.deploy(job, fails=True)


def test_its_last_commit_alone_is_not_enough(team, ann):
    git(ann, "cherry-pick", "fix")
    for job in jobs(team):
        assert "lose commits" in team.deploy(job, fails=True)


def test_a_hotfix_that_reverts_is_not_found_in_the_past(team, ann):
    git(ann, "merge", "-q", "fix")
    git(ann, "switch", "-q", "fix")
    commit(ann, {"site/lines": LINES}, "Use digits again")
    team.deploy(ann)
    git(ann, "switch", "-q", "main")
    commit(ann, {"site/other": ""})
    for job in jobs(team):
        assert "Use digits again" in team.deploy(job, fails=True)
