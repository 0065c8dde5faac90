"""All that the deploying commands differ in."""

from __future__ import annotations

from typing import NamedTuple

from shoal.compose.pull_policies import Building


class DeploymentPolicy(NamedTuple):
    """`building`: without --build. `refuses_losses`: the certain ones of a script; otherwise they get a warning."""

    building: Building
    waits: bool
    undoes_failure: bool
    refuses_losses: bool


DEPLOY = DeploymentPolicy(Building.USUAL, waits=True, undoes_failure=True, refuses_losses=True)
STACK_DEPLOY = DeploymentPolicy(Building.UNNAMED, waits=False, undoes_failure=False, refuses_losses=False)
