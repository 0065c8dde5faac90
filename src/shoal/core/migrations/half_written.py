"""Ends the deployments that a command of Shoal 0.8 was still writing."""

from __future__ import annotations

from shoal.core.deployments.history import with_actual_changes
from shoal.core.deployments.transitions import state_after_failure
from shoal.core.view import SwarmView
from shoal.model.actions import Action, Remove, Replace
from shoal.model.base import replace
from shoal.model.deployments import DEPLOYMENT_HEADS, DEPLOYMENTS, DeploymentFailure, DeploymentPhase

REASON = "its client was lost before it had written everything"
# these kept such a command from going on
_ENDED_WRITES_TOPIC = "ended-deployments"


def deployments(view: SwarmView) -> list[Action]:
    """One of `shoal deploy` is undone, as a leader of 0.8 would do it."""
    actions: list[Action] = [Remove(kind="record", id=record.id) for record in view.records(_ENDED_WRITES_TOPIC)]
    watched = set[str]()
    for record in view.records(DEPLOYMENTS.topic):
        if DEPLOYMENT_HEADS.decode(record).is_finished:
            continue
        deployment = with_actual_changes(view, DEPLOYMENTS.decode(record))
        written = replace(deployment.state, phase=DeploymentPhase.WATCHING)
        state = state_after_failure(written, DeploymentFailure(reason=REASON), record.meta.updated_at_ns)
        if state.phase == DeploymentPhase.FAILED:
            # it is incomplete, so it must not become live however well its services work
            state = replace(state, obstacle=REASON)
        actions.append(DEPLOYMENTS.put(view, deployment.key, replace(deployment, state=state)))
        watched.update(state.watched)
    # their old code must not get the new secrets that it has written
    for service in filter(None, map(view.service_named, sorted(watched))):
        if service.payloads_due_ns:
            actions.append(Replace(object=replace(service, payloads_due_ns=0), expected_version=service.meta.version))
    return actions
