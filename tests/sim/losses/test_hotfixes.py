"""Ann deploys a branch. It reaches the main branch under other ids, or it doesn't, and CI never gets her commits."""

import pytest

from tests.sim.losses.team import commit, compose, git, is_quiet, write

LINES = "\n".join("123456789")


@pytest.fixture
def ann(team, monkeypatch):
    folder = team.begin({"site/old": "", "site/lines": LINES})
    with monkeypatch.context() as in_ci:
        in_ci.setenv("CI", "true")
        team.deploy(team.clone("first", "--depth=1"))
    git(folder, "switch", "-qc", "fix")
    commit(folder, {"site/lines": LINES.replace("1", "one"), "site/old": None}, "Spell it out")
    commit(folder, {"site/fix": "1"}, "Stop charging twice")
    team.deploy(folder)
    git(folder, "switch", "-q", "main")
    monkeypatch.setenv("CI", "true")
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


def test_a_hotfix_that_reverts_is_not_found_in_the_past(team, ann, monkeypatch):
    git(ann, "merge", "-q", "fix")
    git(ann, "switch", "-q", "fix")
    commit(ann, {"site/lines": LINES}, "Use digits again")
    with monkeypatch.context() as laptop:
        laptop.delenv("CI")
        team.deploy(ann)
    git(ann, "switch", "-q", "main")
    commit(ann, {"site/other": ""})
    for job in jobs(team):
        assert "Use digits again" in team.deploy(job, fails=True)


def test_one_that_its_review_has_changed_gets_a_line_in_ci_and_a_question_elsewhere(team, ann, monkeypatch):
    git(ann, "merge", "--squash", "fix")
    commit(ann, {"site/fix": "better"})
    for job in jobs(team):
        output = team.deploy(job, "--dry-run")
        assert is_quiet(output)
        assert '"Stop charging twice", which ann@' in output
    monkeypatch.delenv("CI")
    assert "lose commits" in team.deploy(team.clone("bob", "--single-branch"), fails=True)


def test_a_hotfix_that_has_merged_the_main_branch_is_still_missed(team, ann, monkeypatch):
    commit(ann, {"site/other": "1"})
    git(ann, "switch", "-q", "fix")
    git(ann, "merge", "-q", "--no-edit", "main")
    with monkeypatch.context() as laptop:
        laptop.delenv("CI")
        team.deploy(ann)
    git(ann, "switch", "-q", "main")
    for number in "23":
        commit(ann, {"site/other": number})
    for job in jobs(team):
        assert "./site/fix" in team.deploy(job, fails=True)


@pytest.mark.parametrize(("committed", "is_lost"), [({"site/other": ""}, True), ({"site/index.html": "fixed "}, False)])
def test_an_uncommitted_hotfix_is_lost_if_its_file_is_as_before(team, monkeypatch, committed, is_lost):
    ann = team.begin()
    write(ann, {"site/index.html": "fixed"})
    team.deploy(ann)
    git(ann, "checkout", "site")
    commit(ann, committed)
    monkeypatch.setenv("CI", "true")
    assert "uncommitted changes that ann@" in team.deploy(team.clone("job", "--depth=1"), fails=is_lost)


@pytest.mark.parametrize("flags", [["--depth=1"], []])
def test_jobs_deploy_amended_commits_and_other_branches_but_no_earlier_commit(team, monkeypatch, flags):
    ann = team.begin()
    monkeypatch.setenv("CI", "true")
    git(ann, "switch", "-qc", "basket")
    commit(ann, {"site/index.html": "two"})
    overtaken = team.clone("overtaken", *flags)
    commit(ann, {"site/index.html": "three"})
    team.deploy(team.clone("first", *flags))
    write(ann, {"site/index.html": "amended"})
    git(ann, "commit", "-qa", "--amend", "--no-edit")
    assert is_quiet(team.deploy(team.clone("amended", *flags)))
    assert "an earlier commit" in team.deploy(overtaken, fails=True)
    main = team.clone("main", "--branch=main", *flags)
    git(main, "switch", "-q", "--detach")
    monkeypatch.setenv("GITHUB_REF", "refs/heads/main")
    assert is_quiet(team.deploy(main))


def test_an_empty_commit_hides_no_earlier_one(team, monkeypatch):
    ann = team.begin({"compose.yaml": compose({"hostname": "web${BUILD}"})})
    overtaken = team.clone("overtaken", "--depth=1")
    monkeypatch.setenv("CI", "true")
    for files in ({"site/index.html": "two"}, {}):
        commit(ann, files)
        monkeypatch.setenv("BUILD", str(len(files)))
        team.deploy(ann)
    assert "an earlier commit" in team.deploy(overtaken, fails=True)
