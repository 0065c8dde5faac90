"""Gives a state to the deployments that Shoal 0.5 or earlier has recorded."""

from __future__ import annotations

from typing import TypeVar

from shoal.model.base import replace
from shoal.model.deployments import DeploymentHead, DeploymentPhase, DeploymentState

Head = TypeVar("Head", bound=DeploymentHead)


def with_state(deployment: Head) -> Head:
    """Nobody knows whether such a deployment has worked. The rollouts do, and try a release that never did."""
    if deployment.state.phase_since_ns or not deployment.is_finished:
        return deployment
    state = DeploymentState(phase=DeploymentPhase.LIVE, was_live=True, phase_since_ns=deployment.at_ns)
    return replace(deployment, state=state)
