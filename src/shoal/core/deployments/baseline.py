"""Records how a stack's servers stand when a deployment begins, so that each is compared with its own past. Pure.

If a worker has been crashing all night, it can't undo the fix of the site. If it worked, its first crash does.
"""

from __future__ import annotations

from collections.abc import Collection

from shoal.core.deployments.history import services_of
from shoal.core.deployments.service_reports import ServiceReporter
from shoal.core.deployments.verdict import awaited_services
from shoal.core.services.kinds import as_observed
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.deployments import DeploymentHead, DeploymentState


def with_baseline(
    view: SwarmView,
    stack: str,
    state: DeploymentState,
    now_ns: int,
    *,
    never_worked: Collection[str] = (),
    cut_short: DeploymentHead | None = None,
) -> DeploymentState:
    """Return the state of a new deployment with `worked_before` and `broken_before`.

    `cut_short`: the deployment that it replaces. Both are undone together, so the damage of that one doesn't count.
    """
    awaited, worked, broken = awaited_services(view, stack), [], []
    for service in services_of(view, stack):
        name = service.spec.name
        observed = replace(service, deployed=as_observed(view, service, now_ns))
        reporter = ServiceReporter(view, observed, 0, now_ns, is_awaited=name in awaited, written_at_ns=now_ns)
        if cut_short is not None and name in cut_short.state.worked_before:
            worked.append(name)
        elif cut_short is not None and _has_created(cut_short.state, name):
            continue
        elif name in never_worked:
            broken.append(name)
        elif reporter.is_meant_to_run():
            if reporter.is_broken():
                broken.append(name)
            else:
                worked.append(name)
    if cut_short is not None:
        since_ns = cut_short.state.cut_short_at_ns or cut_short.at_ns
        state = replace(state, cut_short_at_ns=since_ns, statuses_before=cut_short.state.statuses_before)
    return replace(state, worked_before=tuple(worked), broken_before=tuple(broken))


def _has_created(state: DeploymentState, name: str) -> bool:
    """Whether a service is new in a deployment that can be undone. It is then new in the next one too."""
    return state.undoes_failure and name in state.watched and name not in state.broken_before
