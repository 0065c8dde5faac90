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
