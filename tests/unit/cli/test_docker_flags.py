"""`shoal` has every swarm command of `docker`, with all its flags."""

from pathlib import Path

import pytest

from tests.reference import leaves

DOCKER = dict(line.split(":") for line in Path(__file__).with_name("docker_flags.txt").read_text().splitlines())
SHOAL = {context.command_path: command for context, command in leaves()}


@pytest.mark.parametrize("command", DOCKER)
def test_no_flag_is_missing(command):
    ours = {flag for parameter in SHOAL[f"shoal {command}"].params for flag in parameter.opts}
    assert set(DOCKER[command].replace(",", " ").split()) <= ours
