"""Removes the services that a deployment's files no longer have, once its other services work. Pure.

Until then they keep serving. So if `web` is renamed to `app`, both have the same route for a while, and gateways give
it to the older one. A deployment has these to bring back only if a route fails without them.
"""

from __future__ import annotations

from shoal.core.deployments.history import change_from, last_deployment
from shoal.core.deployments.phases import RUNNING
from shoal.core.services.stack import stack_label
from shoal.core.view import SwarmView
from shoal.model.actions import Action, Remove
from shoal.model.base import replace
from shoal.model.deployments import DeploymentPhase, StackDeployment
from shoal.model.specs import ServiceSpec


def plan_pruning(view: SwarmView, deployment: StackDeployment, now_ns: int) -> tuple[StackDeployment, list[Action]]:
    """Return a deployment with the removals among its changes, and the removals."""
    changes, actions = dict(deployment.changes), list[Action]()
    for name, service_id in deployment.state.to_prune.items():
        if view.service(service_id) is not None:
            changes[name] = change_from(view, name, now_ns)
            actions.append(Remove(kind="service", id=service_id))
    return replace(deployment, changes=changes), actions


def is_being_replaced(view: SwarmView, spec: ServiceSpec) -> bool:
    """Whether the deployment that is being written will prune a service. It must stay as it is, for the way back."""
    last = last_deployment(view, stack_label(spec))
    return last is not None and not last.is_finished and spec.name in last.state.to_prune


def handover_partners(view: SwarmView, spec: ServiceSpec) -> tuple[str, ...]:
    """Return the services that may have the same routes as this one, because one side is about to be pruned."""
    last = last_deployment(view, stack_label(spec))
    if last is None or last.state.phase not in (*RUNNING, DeploymentPhase.FAILED):
        return ()
    if spec.name in last.state.to_prune:
        return last.members
    return tuple(last.state.to_prune) if spec.name in last.members else ()
