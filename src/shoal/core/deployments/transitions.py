"""Decides when a deployment goes on to its next phase.

`phases.py` has the table, and this module finds the event. For example, a deployment is watched once the leader has
written it. If a service then fails, one of `shoal deploy` is undone. One of `stack deploy` has failed, but may
still become live if that service recovers.
"""

from __future__ import annotations

from shoal.core.deployments import history
from shoal.core.deployments.folder_versions import are_being_applied
from shoal.core.deployments.phases import Event, advance
from shoal.core.deployments.service_reports import Condition
from shoal.core.deployments.site_checks import SiteVerdict
from shoal.core.deployments.verdict import (
    crashed_unwritten_servers,
    excused_services,
    find_failure,
    have_passed,
    is_reason_to_undo,
    reports_on,
)
from shoal.core.orchestrate.comparison import is_same_release
from shoal.core.orchestrate.phase import stored_rollout
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.deployments import (
    DeploymentFailure,
    DeploymentHead,
    DeploymentPhase,
    DeploymentState,
    StackDeployment,
)

MAX_TEXT_CHARACTERS = 200


def verdict_so_far(view: SwarmView, deployment: DeploymentHead, now_ns: int) -> DeploymentState:
    """Only the leader's loop may call a deployment live that has something to prune, or a route that has failed."""
    state = state_with_verdict(view, deployment, now_ns)
    if (state.to_prune or state.site_notes) and state.phase == DeploymentPhase.LIVE:
        return deployment.state
    return state


def state_after_failure(state: DeploymentState, failure: DeploymentFailure, now_ns: int) -> DeploymentState:
    failed = replace(state, failure=failure)
    if state.undoes_failure and is_reason_to_undo(failure, state):
        return advance(failed, Event.UNDO, now_ns)
    return advance(failed, Event.FAIL, now_ns)


def state_with_verdict(view: SwarmView, head: DeploymentHead, now_ns: int) -> DeploymentState:
    """Return the state of a deployment with the verdict that its services allow by now."""
    state = head.state
    if state.phase not in (DeploymentPhase.WATCHING, DeploymentPhase.FAILED) or state.obstacle:
        return state
    reports = reports_on(view, head, (*state.watched, *crashed_unwritten_servers(view, head, now_ns)), now_ns)
    has_passed = have_passed(reports, excused_services(view, state))
    if state.phase == DeploymentPhase.FAILED:
        is_live = has_passed and _has_its_releases(view, history.with_specs(view, head))
    else:
        is_live = has_passed and not are_being_applied(view, head.stack, now_ns)
    if is_live:
        return advance(state, Event.SUCCEED, now_ns)
    if state.phase == DeploymentPhase.WATCHING and not has_passed:
        failure = find_failure(view, head, reports, now_ns)
        if failure is not None:
            return state_after_failure(state, failure, now_ns)
    return state


def state_with_sites(
    state: DeploymentState, passed: DeploymentState, sites: SiteVerdict, now_ns: int
) -> DeploymentState:
    """Return the state that follows `state`. `passed`: what follows it if the routes have no objection."""
    if not sites.is_decided:
        # a new round has no answers yet, and must not erase the reason of a failure
        return replace(state, site_notes={url: sites.notes[url] for url in sites.worse} or state.site_notes)
    if state.phase == DeploymentPhase.UNDOING:
        # an undo has nothing better to go to, so it only says what still fails
        return replace(passed, site_notes={url: sites.notes[url] for url in sites.worse})
    if not sites.worse:
        return replace(passed, site_notes=sites.notes, unchecked_sites=sites.unchecked)
    noted = replace(state, site_notes={url: sites.notes[url] for url in sites.worse})
    if state.phase == DeploymentPhase.FAILED:
        return noted
    reason = "; ".join(filter(None, (f"{sites.worse[0]} {sites.notes[sites.worse[0]]}", sites.advice)))
    return state_after_failure(noted, DeploymentFailure(reason=reason, is_of_earlier_release=not sites.is_news), now_ns)


def state_after_request_to_undo(state: DeploymentState, author: str, now_ns: int) -> DeploymentState:
    failure = DeploymentFailure(reason=f"{author[:MAX_TEXT_CHARACTERS]} has ended it", is_requested=True)
    return state_after_failure(state, failure, now_ns)


def can_be_undone(state: DeploymentState) -> bool:
    """Whether a person may have a deployment fail before its verdict, so that the leader undoes it."""
    return state.phase == DeploymentPhase.WATCHING and state.undoes_failure


def _has_its_releases(view: SwarmView, deployment: StackDeployment) -> bool:
    """Whether the services still have what a deployment wrote. If they work after a rollback, it hasn't recovered."""
    for name, change in deployment.changes.items():
        spec = history.current_spec(view, name)
        if change.after is not None and (spec is None or not is_same_release(spec, change.after)):
            return False
    return True


def state_after_undoing(view: SwarmView, deployment: StackDeployment, obstacle: str, now_ns: int) -> DeploymentState:
    """End an undo once the earlier releases work, or have failed too. `obstacle`: why it is incomplete anyway."""
    state = deployment.state
    reports = reports_on(view, deployment, state.returned, now_ns)
    # they take the earlier release when their node is back
    reports = [report for report in reports if report.condition not in (Condition.WAITING_FOR_NODE, Condition.BLOCKED)]
    reports = [report for report in reports if report.name in state.returned]
    if failure := find_failure(view, deployment, reports, now_ns):
        obstacle = f"the earlier release fails too: {failure.text}"
    elif not have_passed(reports):
        return state
    if obstacle:
        return advance(replace(state, obstacle=obstacle), Event.FAIL, now_ns)
    return advance(replace(state, is_unreported=_is_unreported(view, state)), Event.SUCCEED, now_ns)


def _is_unreported(view: SwarmView, state: DeploymentState) -> bool:
    """Whether the culprit is gone, and no other service was rolled back."""
    if state.failure is None or not state.failure.service or view.service_named(state.failure.service) is not None:
        return False
    rollouts = (stored_rollout(service) for service in filter(None, map(view.service_named, state.returned)))
    return not any(rollout is not None and rollout.cause for rollout in rollouts)
