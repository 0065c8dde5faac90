"""All that the deploying commands differ in."""

from __future__ import annotations

from typing import NamedTuple

from shoal.cli.stacks.options import LoginSending
from shoal.compose.pull_policies import Building


class DeploymentPolicy(NamedTuple):
    """`building`: without --build."""

    building: Building
    login_sending: LoginSending
    waits: bool
    undoes_failure: bool


DEPLOY = DeploymentPolicy(Building.USUAL, LoginSending.NEEDED, waits=True, undoes_failure=True)
STACK_DEPLOY = DeploymentPolicy(Building.UNNAMED, LoginSending.NONE, waits=False, undoes_failure=False)
