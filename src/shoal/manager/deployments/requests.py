"""Plans what clients ask of a stack's history: to begin a deployment, to end its writes, and to roll back."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.core.deployments import history
from shoal.core.deployments.folder_versions import files_of_members
from shoal.core.deployments.phases import Event, advance
from shoal.core.deployments.rollback_target import requested_target
from shoal.core.deployments.undoing import is_single_run
from shoal.core.deployments.verdict import awaited_services
from shoal.core.orchestrate.phase import is_rollback, is_unfinished
from shoal.core.services.data_sources import runs_once
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.errors import Conflict, InvalidArgument
from shoal.manager.control.service_plans import current_release, previous_spec
from shoal.manager.deployments.restoring import Restoring, RollbackStep
from shoal.manager.deployments.steps import broken_off, judged
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.deployments import DeploymentPhase, DeploymentStart, DeploymentState, StackDeployment
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.store.store import Planned
from shoal.store.view import View

MAX_TEXT_CHARACTERS = 200


def plan_beginning(view: View, stack: str, start: DeploymentStart, actor: str, now_ns: int) -> Planned[int]:
    """Return the actions that record a deployment and end the one before it, with its number. Raises Conflict."""
    last = history.last_deployment(view, stack)
    if last is not None and start.after not in (None, last.number):
        raise Conflict(f"nothing was deployed, because {last.author} has changed stack {stack} meanwhile: deploy again")
    record, actions = _begun(view, stack, start.services, start.author, now_ns), list[Action]()
    state = DeploymentState(
        phase_since_ns=now_ns,
        client_id=start.client_id[:MAX_TEXT_CHARACTERS],
        actor=actor,
        undoes_failure=start.undoes_failure and history.has_services(view, stack),
        watched=start.services,
    )
    if last is not None and record.number > 1:
        before = advance(judged(view, last, now_ns), Event.REPLACE, now_ns)
        if before != last.state:
            actions += history.plan_state(view, history.whole(view, last), before)
        if not before.was_live:
            # what has yet to pass is a part of this deployment, even if it isn't written again
            watched = (*start.services, *(name for name in start.unchanged if name in before.watched))
            broken = tuple(name for name in watched if _has_never_worked(view, view.service_named(name), now_ns))
            state = replace(state, watched=watched, broken_before=broken, follows_failure=before.failure is not None)
    record = replace(
        record,
        state=state,
        home_id=start.home_id if view.node(start.home_id) else "",
        commit=start.commit[:MAX_TEXT_CHARACTERS],
        commit_subject=start.commit_subject[:MAX_TEXT_CHARACTERS],
        has_uncommitted_files=start.has_uncommitted_files,
        inputs=start.inputs,
        may_finish=start.may_finish,
        origin=start.origin,
        sources=start.sources,
        members=(*start.services, *start.unchanged),
    )
    return Planned([*actions, *history.plan_storing(view, record)], record.number)


def _begun(view: View, stack: str, names: tuple[str, ...], author: str, now_ns: int) -> StackDeployment:
    record = history.begun(view, stack, names, author[:MAX_TEXT_CHARACTERS], now_ns)
    for service in filter(None, map(view.service_named, names)):
        # a run in progress looks like an update, but it is no release on trial
        if has_scheduled_runs(service.spec):
            continue
        if is_unfinished(service) and not current_release(view, service, now_ns).is_stable:
            name = service.spec.name
            record.changes[name] = replace(record.changes[name], stable=_proven_predecessor(view, service))
    return record


def _proven_predecessor(view: View, service: Service) -> ServiceSpec | None:
    unproven = service.rollout.unproven_versions if service.rollout is not None else ()
    return None if service.previous_spec_version in unproven else previous_spec(view, service)


def _has_never_worked(view: View, service: Service | None, now_ns: int) -> bool:
    if service is None or runs_once(service.spec) or has_scheduled_runs(service.spec) or is_rollback(service):
        return False
    return not current_release(view, service, now_ns).is_stable and _proven_predecessor(view, service) is None


def plan_end_of_writes(
    view: View, record: StackDeployment, error: str, awaits_verdict: bool, now_ns: int
) -> list[Action]:
    """Store what a client has changed. `error`: why it has stopped early."""
    record = replace(history.finished(view, record), folders=files_of_members(view, record.members))
    if error:
        state = broken_off(record.state, error[:MAX_TEXT_CHARACTERS], now_ns)
        is_news = state.undoes_failure
    else:
        # a release may have been rolled back already, and so is no change
        state = judged(view, replace(record, state=advance(record.state, Event.WRITTEN, now_ns)), now_ns)
        is_news = awaits_verdict or state.follows_failure or state.failure is not None
    if record.changes or is_news:
        return history.plan_storing(view, replace(record, state=state))
    return history.plan_forgetting(view, [record])


def plan_rollback(
    view: View, stack: str, to: int | None, author: str, new_id: Callable[[], str], now_ns: int
) -> Planned[tuple[int, list[RollbackStep]]]:
    """Return one log entry, with the deployment to which it returns and what it does. Raises InvalidArgument."""
    target, restoring = requested_target(view, stack, to), Restoring(view, new_id, now_ns)
    *earlier, last = history.history_of(view, stack)
    restoring.restore(target.changes, target.left_at_ns, target.unproven)
    if restoring.refusals:
        raise InvalidArgument("\n".join(["nothing was rolled back:", *restoring.refusals]))
    restoring.withdraw_payloads(last.state.watched)
    awaited = awaited_services(view, stack)
    runs = tuple(each.spec.name for each in history.services_of(view, stack) if is_single_run(each, awaited))
    # a migration of an undone deployment isn't among the changes, and stays withdrawn
    passed = [each for each in earlier if each.number <= target.number and each.state.was_live]
    withdrawn = [
        each.spec.name
        for each in history.services_of(view, stack)
        if each.is_withdrawn and not _was_written_by(passed, each.spec)
    ]
    unreturned = [*withdrawn, *(step.name for step in restoring.steps if step.is_refused)]
    single_runs = [name for name in unreturned if name in runs or name in withdrawn]
    restoring.withdraw(stack, unreturned, single_runs if not target.unproven else ())
    restoring.accept([*target.changes, *last.state.watched])
    record = history.finished(restoring.view, _begun(view, stack, tuple(target.changes), author, now_ns))
    actions, state = restoring.actions, judged(view, last, now_ns)
    if record.changes or not state.was_live:
        state = replace(
            advance(state, Event.ROLL_BACK, now_ns), returns_to=target.number, accepted_runs=runs, phase_since_ns=now_ns
        )
        actions += history.plan_state(view, last, state)
    if record.changes:
        restored = next((each for each in earlier if each.number == target.number), record)
        watched = tuple(record.changes)
        returned = tuple(name for name in watched if name not in target.unproven)
        record = replace(
            record,
            note=f"rollback to {target.number}",
            state=DeploymentState(
                phase=DeploymentPhase.WATCHING,
                phase_since_ns=now_ns,
                watched=watched,
                returned=returned,
                accepted_runs=runs,
            ),
            commit=restored.commit,
            commit_subject=restored.commit_subject,
            has_uncommitted_files=restored.has_uncommitted_files,
            inputs=restored.inputs,
            may_finish=restored.may_finish,
            origin=restored.origin,
            sources=restored.sources,
            members=restored.members,
            folders=restored.folders,
        )
        actions += history.plan_storing(view, record)
    return Planned(actions, (target.number, restoring.steps))


def _was_written_by(deployments: Sequence[StackDeployment], spec: ServiceSpec) -> bool:
    """Whether the last of these deployments to change a service has given it this spec."""
    written = [each.changes[spec.name].after for each in deployments if spec.name in each.changes]
    return bool(written) and history.is_same(written[-1], spec)
