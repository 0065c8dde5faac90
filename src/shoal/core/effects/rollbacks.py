"""Finds a deployment that would only undo a person's rollback, such as the next job of CI. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.core.effects.by_hand import changed_settings
from shoal.core.effects.release import PROGRAM, Release, ValueKey
from shoal.model.deployments import DeploymentHead, DeploymentPhase, StackDeployment
from shoal.model.stacks.effects import Effect, Kind


def standing_rollback(deployments: Sequence[StackDeployment]) -> StackDeployment | None:
    """Return the rollback after which no deployment has changed a service for good."""
    for deployment in reversed(deployments):
        if deployment.changes and deployment.state.phase not in (DeploymentPhase.UNDOING, DeploymentPhase.UNDONE):
            return deployment if deployment.note else None
    return None


def is_same_release(one: Release, other: Release) -> bool:
    """Somebody may have scaled a service before giving up on it."""
    if one.specs.keys() != other.specs.keys() or _mounted_values(one) != _mounted_values(other):
        return False
    return all(changed_settings(spec, other.specs[name]) <= {"Replicas"} for name, spec in one.specs.items())


def _mounted_values(release: Release) -> dict[ValueKey, bytes]:
    return {key: value for key, value in release.values.items() if key.service and key.kind != PROGRAM}


def undone_rollback(rollback: DeploymentHead) -> Effect:
    return Effect(
        kind=Kind.CHANGE_BY_HAND_GOES,
        text=f"this brings back, unchanged, what {rollback.author} has rolled back in deployment {rollback.number}",
        remedy="correct or revert that change first",
        names=(f"rollback-{rollback.number}",),
    )
