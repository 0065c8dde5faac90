"""Plans the next step of a deployment that the leader has written."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice

from shoal.core.deployments import history
from shoal.core.deployments.folder_versions import are_being_applied
from shoal.core.deployments.kept_services import lost_route_or_port, returned_entrances
from shoal.core.deployments.phases import Event, advance
from shoal.core.deployments.pruning import plan_pruning
from shoal.core.deployments.refused_return import RefusedReturn, find_refused_return
from shoal.core.deployments.rollback_target import automatic_target
from shoal.core.deployments.site_checks import judge_sites, pages_of, with_statuses_before
from shoal.core.deployments.transitions import (
    MAX_TEXT_CHARACTERS,
    state_after_undoing,
    state_with_sites,
    state_with_verdict,
)
from shoal.core.deployments.undoing import CANCELLED, RUNS_ONCE_REASONS, choose_what_to_undo, could_stay
from shoal.core.deployments.verdict import (
    may_prune_despite_failure,
)
from shoal.core.effects.wording import lines_to_store, summary_lines
from shoal.lib.units import SECOND_NS
from shoal.manager.control.effects import effects_of_way_back
from shoal.manager.deployments.restoring import Restoring
from shoal.manager.deployments.site_requests import SiteRequests
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.deployments import DeploymentFailure, DeploymentHead, DeploymentPhase, DeploymentState, StackDeployment
from shoal.store.view import View

# the removal of a new service takes its logs along, so the client gets this time to read them
EVIDENCE_NS = 2 * SECOND_NS
# for one log entry, whose plan holds up the event loop
MAX_RESTORED = 25


def next_step(
    view: View, head: DeploymentHead, sites: SiteRequests, new_id: Callable[[], str], now_ns: int
) -> list[Action]:
    # the answers before a rollback, and those of slow pages
    state = with_statuses_before(head.state, sites.answers_before(head))
    if state != head.state:
        return history.plan_state(view, history.with_specs(view, head), state)
    if head.state.phase == DeploymentPhase.UNDOING:
        return _undo(view, history.with_specs(view, head), sites, new_id, now_ns)
    state = _confirmed(view, head, state_with_verdict(view, head, now_ns), sites, now_ns)
    may_prune = state.phase == DeploymentPhase.LIVE or (
        state.phase == DeploymentPhase.FAILED and may_prune_despite_failure(view, replace(head, state=state), now_ns)
    )
    if may_prune and state.to_prune:
        if state.phase == DeploymentPhase.LIVE and pages_of(view, head.stack):
            # The routes are asked once more, since the answers may have come from these services.
            sites.end_round(head.stack)
            state = replace(head.state, site_notes={})
        pruned, removals = plan_pruning(view, history.with_specs(view, head), now_ns)
        return [*history.plan_state(view, pruned, replace(state, to_prune={})), *removals]
    if state == head.state:
        return []
    return history.plan_state(view, history.with_specs(view, head), state)


def _confirmed(
    view: View, head: DeploymentHead, by_tasks: DeploymentState, sites: SiteRequests, now_ns: int
) -> DeploymentState:
    """Return the next state, given the one that the tasks allow. A good end needs the answers of the routes too."""
    if by_tasks.phase not in (DeploymentPhase.LIVE, DeploymentPhase.UNDONE):
        sites.end_round(head.stack)
        return by_tasks
    verdict = judge_sites(view, head, sites.answers_after(view, head, now_ns))
    return state_with_sites(head.state, by_tasks, verdict, now_ns)


def _undo(
    view: View, deployment: StackDeployment, sites: SiteRequests, new_id: Callable[[], str], now_ns: int
) -> list[Action]:
    """Plan one round of an undo. Rounds follow until all services have returned, and have a verdict."""
    state, target = deployment.state, automatic_target(view, deployment)
    if not history.has_services(view, deployment.stack) and any(change.after for change in target.changes.values()):
        # somebody has removed the stack, which must not come back
        return history.plan_state(view, deployment, advance(state, Event.FAIL, now_ns))
    failure = state.failure or DeploymentFailure(reason="")
    of_culprit = target.changes.get(failure.service)
    if of_culprit and of_culprit.before is None and now_ns < state.phase_since_ns + EVIDENCE_NS:
        return []
    if refused_return := find_refused_return(view, deployment, target.changes, now_ns):
        return _stop_undoing(view, deployment, refused_return, new_id, now_ns)
    undoing = choose_what_to_undo(view, deployment, target.changes, now_ns)
    restoring = Restoring(view, new_id, now_ns, state.actor)
    # in the same entry that mends what these steps wait for
    restoring.cancel(name for name, reason in undoing.kept.items() if reason == CANCELLED)
    # removals first, since they free ports and routes
    ordered = sorted(undoing.returning.items(), key=lambda item: item[1].before is not None)
    restoring.restore(dict(islice(ordered, MAX_RESTORED)), target.left_at_ns)
    refused = {step.name: f"isn't undone: {step.warnings[0]}" for step in restoring.steps if step.is_refused}
    returned = [step.name for step in restoring.steps if not step.is_refused]
    state = replace(
        state, returns_to=target.number, returned=(*state.returned, *returned), kept=state.kept | undoing.kept | refused
    )
    if returned:
        updated = [name for name in returned if target.changes[name].before is not None]
        state = replace(state, could_stay=(*state.could_stay, *could_stay(view, updated)))
        lines = summary_lines(deployment.stack, effects_of_way_back(view, restoring.view, deployment.stack))
        state = replace(state, undo_effects=lines_to_store((*state.undo_effects, *lines)))
    unreturned = target.changes.keys() - state.returned
    has_been_live = any(head.state.was_live for head in history.heads_of(view, deployment.stack))
    withdrawn_reasons = RUNS_ONCE_REASONS if has_been_live else (CANCELLED,)
    single_runs = [name for name, reason in state.kept.items() if reason in withdrawn_reasons]
    # the migration of an earlier undo stays withdrawn if this deployment hasn't written it
    single_runs += [
        service.spec.name for service in history.services_of(view, deployment.stack) if service.is_withdrawn
    ]
    restoring.withdraw(deployment.stack, unreturned, single_runs)
    if not deployment.state.returned and failure.service not in state.kept:
        restoring.blame(failure, returned, deployment.number)
    if not restoring.steps and not undoing.undecided:
        restoring.restore(returned_entrances(restoring.view, target.changes, state.kept), now_ns)
    is_settled = not restoring.actions and not are_being_applied(view, deployment.stack, now_ns)
    if not restoring.steps and not undoing.undecided and is_settled:
        obstacles = [*filter(None, [state.obstacle]), *restoring.refusals]
        if lost := lost_route_or_port(view, target.changes, state.kept):
            obstacles.append(f"{lost}; `shoal rollback --to {target.number} {deployment.stack}` returns it")
        settled = replace(deployment, state=state)
        state = _confirmed(
            view, settled, state_after_undoing(view, settled, "; ".join(obstacles), now_ns), sites, now_ns
        )
    if state == deployment.state:
        return restoring.actions
    return restoring.actions + history.plan_state(view, deployment, state)


def _stop_undoing(
    view: View, deployment: StackDeployment, refused: RefusedReturn, new_id: Callable[[], str], now_ns: int
) -> list[Action]:
    """Give services the newer release again. They stay among the returned ones, so that the verdict waits for them."""
    state = deployment.state
    restoring = Restoring(view, new_id, now_ns, state.actor)
    restoring.restore(refused.changes, now_ns)
    state = replace(state, kept=state.kept | refused.reasons, obstacle=refused.obstacle[: MAX_TEXT_CHARACTERS * 2])
    return restoring.actions + history.plan_state(view, deployment, state)
