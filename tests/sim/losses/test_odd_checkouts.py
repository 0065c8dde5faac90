"""Broken repositories and odd files stop no deployment, and hide no loss."""

import os
import subprocess

import msgspec
import pytest

from shoal.model.deployments import DEPLOYMENTS
from tests.sim.losses.team import commit, compose, git, is_quiet, write


def test_no_part_of_a_value_is_stored_as_a_name(team):
    web = {"env_file": ["app.env"], "environment": ["STOPS_IN=0.1", "A=$A"]}
    ann = team.begin({".gitignore": "*.env", "compose.yaml": compose(web)})
    write(ann, {".env": "A=ab$hunter2", "app.env": 'KEY="-----BEGIN\nMIIhunter2\n-----END"\nB=ab$hunter2b'})
    team.deploy(ann, "--accept-losses")
    records = [(record.sources, record.inputs) for record in DEPLOYMENTS.all(team.swarm.store.view).values()]
    assert b"hunter2" not in msgspec.json.encode(records)


def test_a_fault_of_the_comparison_needs_consent_and_keeps_the_guards(team, monkeypatch):
    ann = team.begin({".gitignore": "local"})
    commit(ann, {"site/local": "key"})
    team.deploy(ann)
    commit(ann, {"site/index.html": "fix"})
    with monkeypatch.context() as patch:
        patch.setattr("shoal.cli.stacks.losses.comparison.read_history", lambda *_: int("hunter2"))
        output = team.deploy(ann, fails=True) + team.deploy(ann, "--accept-losses")
    assert ("can't be compared" in output, "hunter2" in output) == (True, False)
    assert team.files()["index.html"] == "fix"
    assert "./site/local" in team.deploy(team.clone("bob"), fails=True)


@pytest.mark.parametrize(
    "damage",
    [
        "git config i18n.logOutputEncoding UTF-16",
        "echo junk > .git/index",
        (
            "git update-ref HEAD $(git cat-file commit HEAD | sed '/^committer/s/> /> 99999999999999/'"
            " | git hash-object -t commit -w --literally --stdin)"
        ),
    ],
)
def test_an_odd_repository_deploys_and_hides_no_hotfix(team, damage):
    ann = team.begin()
    bob = team.clone("bob")
    commit(ann)
    subprocess.run(["sh", "-c", damage], cwd=ann, check=True)
    write(ann, {"site/index.html": "fix"})
    assert is_quiet(team.deploy(ann))
    assert "uncommitted changes that ann@" in team.deploy(bob, fails=True)


def test_a_git_that_hangs_is_named_once_and_stops_nothing(team, monkeypatch):
    ann = team.begin({".gitattributes": "*.html filter=slow"})
    os.mkfifo(team.root / "pipe")
    pipe = os.open(team.root / "pipe", os.O_RDWR)
    git(ann, "config", "filter.slow.clean", f"cat {team.root / 'pipe'}")
    write(ann, {"site/index.html": "fix"})
    monkeypatch.setattr("shoal.cli.stacks.git.checkout.GIT_TIMEOUT_SECONDS", 2)
    try:
        assert team.deploy(ann).count("`git status` gave no answer") == 1
    finally:
        # this ends the filters
        os.close(pipe)
    assert team.files() == {"index.html": "fix"}


def test_a_partial_clone_fetches_nothing(team):
    ann = team.begin()
    git(ann, "config", "uploadpack.allowFilter", "true")
    bob = team.clone("bob", "--filter=blob:none")
    git(bob, "config", "remote.origin.uploadpack", f"touch {team.root / 'fetched'}; git-upload-pack")
    commit(ann, {"site/new": ""})
    team.deploy(ann)
    assert "lose commits" in team.deploy(bob, fails=True)
    assert not (team.root / "fetched").exists()


def test_every_removed_file_is_named(team):
    ann = team.begin({"site/a": "", "site/b": ""})
    team.deploy(ann)
    commit(ann, {"site/a": None})
    write(ann, {"site/b": None})
    assert "Removes ./site/a, ./site/b." in team.deploy(ann)


def test_the_list_fits_a_terminal(team, monkeypatch):
    ann = team.begin({".gitignore": "local*"})
    bob = team.clone("bob")
    commit(ann, {"site/local\x1b[2J": "", "site/new": ""}, "Stop charging \x1b[31mtwice")
    team.deploy(ann)
    monkeypatch.setattr("shoal.cli.effects.terminal_width", lambda: 80)
    # the flags stay on one line, so that they can be copied
    *lines, flags = team.deploy(bob, fails=True).partition("nothing was deployed:")[2].splitlines()
    assert flags.isprintable()
    assert "  -> get a copy, or build it" in lines
    assert all(len(line) < 80 and line.isprintable() for line in lines)
