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
    team.deploy(ann)
    records = [(record.sources, record.inputs) for record in DEPLOYMENTS.all(team.swarm.store.view).values()]
    assert b"hunter2" not in msgspec.json.encode(records)


def test_a_fault_of_the_comparison_stops_nothing_and_keeps_the_guards(team, monkeypatch):
    ann = team.begin({".gitignore": "local"})
    commit(ann, {"site/local": "key"})
    team.deploy(ann)
    commit(ann, {"site/index.html": "fix"})
    with monkeypatch.context() as patch:
        patch.setattr("shoal.cli.stacks.losses.comparison.read_history", lambda *_: int("hunter2"))
        output = team.deploy(ann)
    assert ("can't be compared" in output, "hunter2" in output) == (True, False)
    assert team.files()["index.html"] == "fix"
    assert "./site/local" in team.deploy(team.clone("bob"), fails=True)
