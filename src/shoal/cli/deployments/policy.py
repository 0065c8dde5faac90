"""All that the deploying commands differ in."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cli.stacks.options import LoginSending
from shoal.compose.pull_policies import Building


class DeploymentPolicy(NamedTuple):
    """`building`: without --build. `follows_files`: it removes the services that have left the files."""

    building: Building
    login_sending: LoginSending
    waits: bool
    undoes_failure: bool
    follows_files: bool = False


DEPLOY = DeploymentPolicy(Building.USUAL, LoginSending.NEEDED, waits=True, undoes_failure=True, follows_files=True)
STACK_DEPLOY = DeploymentPolicy(Building.UNNAMED, LoginSending.NONE, waits=False, undoes_failure=False)
