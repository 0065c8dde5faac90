"""The one word that a stack's history has for a deployment. Pure."""

from __future__ import annotations

from shoal.core.deployments.phases import RUNNING
from shoal.core.deployments.undoing import RUNS_ONCE_REASONS
from shoal.model.deployments import DeploymentPhase, DeploymentState


def outcome_of(state: DeploymentState) -> str:
    """A deployment is `undone` only if no server has kept its release. Otherwise it stays `live` or `failed`."""
    if state.phase in RUNNING:
        return "running"
    if state.phase == DeploymentPhase.UNDONE and not state.is_partly_rolled_back and not kept_servers(state):
        return "undone"
    return "live" if state.phase == DeploymentPhase.LIVE or state.was_live else "failed"


def kept_servers(state: DeploymentState) -> list[str]:
    """Return the services that its undo has left on its release, except those that run once."""
    return [name for name, reason in state.kept.items() if reason not in RUNS_ONCE_REASONS]
