"""Plans what clients ask of a stack's history: to begin a deployment, to end its writes, and to roll back."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.core.deployments import history
from shoal.core.deployments.baseline import with_baseline
from shoal.core.deployments.folder_versions import files_of_members
from shoal.core.deployments.manual_changes import failed_hotfixes, hotfixes
from shoal.core.deployments.phases import Event, advance
from shoal.core.deployments.rollback_target import StackTarget, requested_target
from shoal.core.deployments.service_reports import Condition
from shoal.core.deployments.verdict import present_reports
from shoal.core.orchestrate.phase import is_rollback, is_unfinished
from shoal.core.services.kinds import as_observed, is_meant_to_end
from shoal.core.services.scheduled_runs import has_scheduled_runs
from shoal.errors import Conflict, InvalidArgument
from shoal.manager.control.service_plans import current_release, previous_spec
from shoal.manager.deployments.restoring import Restoring, RollbackStep
from shoal.manager.deployments.steps import broken_off, judged
from shoal.model.actions import Action
from shoal.model.base import Spec, replace
from shoal.model.deployments import DeploymentHead, DeploymentPhase, DeploymentStart, DeploymentState, StackDeployment
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import ServiceKind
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
        to_prune={
            each.spec.name: each.id for each in history.services_of(view, stack) if each.spec.name in start.to_prune
        },
    )
    never_worked, cut_short = list[str](), None
    if last is not None and record.number > 1:
        before = advance(_verdict_so_far(view, last, now_ns), Event.REPLACE, now_ns)
        if before != last.state:
            actions += history.plan_state(view, history.whole(view, last), before)
        if not before.was_live:
            # what has yet to pass is a part of this deployment, even if it isn't written again
            watched = (*start.services, *(name for name in start.unchanged if name in before.watched))
            never_worked = [name for name in watched if _has_never_worked(view, view.service_named(name), now_ns)]
            state = replace(state, watched=watched, follows_failure=before.failure is not None)
        cut_short = last if before.phase == DeploymentPhase.REPLACED else None
    state = with_baseline(view, stack, state, now_ns, never_worked=never_worked, cut_short=cut_short)
    record = replace(
        record,
        state=state,
        home_id=start.home_id if view.node(start.home_id) else "",
        commit=start.commit[:MAX_TEXT_CHARACTERS],
        commit_subject=start.commit_subject[:MAX_TEXT_CHARACTERS],
        has_uncommitted_files=start.has_uncommitted_files,
        inputs=start.inputs,
        may_finish=start.may_finish,
        awaited=start.awaited,
        exposed_ports=start.exposed_ports,
        guards_updates=start.undoes_failure,
        origin=start.origin,
        sources=start.sources,
        members=(*start.services, *start.unchanged),
    )
    return Planned([*actions, *history.plan_storing(view, record)], record.number)


def _verdict_so_far(view: View, deployment: DeploymentHead, now_ns: int) -> DeploymentState:
    """Only the leader's loop prunes, so only it may call a deployment live that has something to prune."""
    state = judged(view, deployment, now_ns)
    return deployment.state if state.to_prune and state.phase == DeploymentPhase.LIVE else state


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
    if service is None or is_meant_to_end(service) or is_rollback(service):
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
        state = _verdict_so_far(view, replace(record, state=advance(record.state, Event.WRITTEN, now_ns)), now_ns)
        is_news = awaits_verdict or state.follows_failure or state.failure is not None
    if record.changes or is_news:
        return history.plan_storing(view, replace(record, state=state))
    return history.plan_forgetting(view, [record])


class RollbackPlan(Spec):
    """`to`: the deployment to which it returns. `number`: its own if it `is_recorded`, and else the last one."""

    to: int
    number: int
    services: tuple[RollbackStep, ...]
    is_recorded: bool
    is_of_hotfixes: bool


def plan_rollback(
    view: View, stack: str, to: int | None, author: str, new_id: Callable[[], str], now_ns: int
) -> Planned[RollbackPlan]:
    """Return one log entry, with what it does. Raises InvalidArgument."""
    target, restoring = requested_target(view, stack, to), Restoring(view, new_id, now_ns)
    stored = history.history_of(view, stack)
    last = stored[-1]
    restoring.restore(target.changes, target.left_at_ns, target.unproven)
    if restoring.refusals:
        remedy = f"deploy the earlier files again, or choose another deployment from `shoal stack history {stack}`"
        raise InvalidArgument("\n".join(["nothing was rolled back:", *restoring.refusals, remedy]))
    runs = _single_runs(view, stack, now_ns)
    if not target.is_of_hotfixes:
        _withdraw_later_releases(view, restoring, target, stored, runs)
    restoring.accept([*target.changes, *last.state.watched, *failed_hotfixes(view, last)])
    record = history.finished(restoring.view, _begun(view, stack, tuple(target.changes), author, now_ns))
    actions, state = restoring.actions, _verdict_so_far(view, last, now_ns)
    if not target.is_of_hotfixes and (record.changes or not state.was_live):
        state = replace(
            advance(state, Event.ROLL_BACK, now_ns), returns_to=target.number, accepted_runs=runs, phase_since_ns=now_ns
        )
        actions += history.plan_state(view, last, state)
    number = record.number if record.changes else last.number
    if record.changes:
        restored = next((each for each in stored if each.number == target.number), record)
        actions += history.plan_storing(view, _as_rollback(view, record, restored, target, runs, now_ns))
    steps = (*restoring.steps, *_left_out_steps(stack, target), *_steps_of_hotfixes(view, last, target))
    plan = RollbackPlan(
        to=target.number,
        number=number,
        services=steps,
        is_recorded=bool(record.changes),
        is_of_hotfixes=target.is_of_hotfixes,
    )
    return Planned(actions, plan)


def _single_runs(view: View, stack: str, now_ns: int) -> tuple[str, ...]:
    services = history.services_of(view, stack)
    return tuple(each.spec.name for each in services if as_observed(view, each, now_ns).kind == ServiceKind.ONE_SHOT)


def _withdraw_later_releases(
    view: View, restoring: Restoring, target: StackTarget, stored: Sequence[StackDeployment], runs: Sequence[str]
) -> None:
    *earlier, last = stored
    restoring.withdraw_payloads(last.state.watched)
    # a migration of an undone deployment isn't among the changes, and stays withdrawn
    passed = [each for each in earlier if each.number <= target.number and each.state.was_live]
    withdrawn = [
        each.spec.name
        for each in history.services_of(view, last.stack)
        if each.is_withdrawn and not _was_written_by(passed, each.spec)
    ]
    unreturned = [*withdrawn, *(step.name for step in restoring.steps if step.is_refused)]
    single_runs = [name for name in unreturned if name in runs or name in withdrawn]
    restoring.withdraw(last.stack, unreturned, single_runs if not target.unproven else ())


def _as_rollback(
    view: View,
    record: StackDeployment,
    restored: StackDeployment,
    target: StackTarget,
    runs: tuple[str, ...],
    now_ns: int,
) -> StackDeployment:
    """Return the record of a rollback. It has the project of the deployment to which it returns."""
    watched = tuple(record.changes)
    state = DeploymentState(
        phase=DeploymentPhase.WATCHING,
        phase_since_ns=now_ns,
        watched=watched,
        returns_to=target.number,
        returned=tuple(name for name in watched if name not in target.unproven),
        accepted_runs=runs,
    )
    return replace(
        restored,
        number=record.number,
        at_ns=record.at_ns,
        author=record.author,
        home_id="",
        is_finished=True,
        note=f"rollback to {target.number}",
        state=replace(state, broken_before=_waiting_for_nodes(view, record.stack, now_ns)),
        # no later rollback may bring a hotfix back
        changes={} if target.is_of_hotfixes else record.changes,
    )


def _waiting_for_nodes(view: View, stack: str, now_ns: int) -> tuple[str, ...]:
    reports = present_reports(view, stack, now_ns)
    return tuple(report.name for report in reports if report.condition == Condition.WAITING_FOR_NODE)


def _steps_of_hotfixes(view: View, last: DeploymentHead, target: StackTarget) -> list[RollbackStep]:
    return [
        RollbackStep(
            name=name, outcome="kept", warnings=(f"it keeps a hotfix; `shoal service rollback {name}` undoes that",)
        )
        for name in hotfixes(view, last)
        if name not in target.changes
    ]


def _left_out_steps(stack: str, target: StackTarget) -> list[RollbackStep]:
    remedy = f"shoal rollback --to {target.number} {stack}"
    return [
        RollbackStep(name=name, outcome="kept", warnings=(f"it {reason}",), remedy=remedy)
        for name, reason in target.left_out.items()
    ]


def _was_written_by(deployments: Sequence[StackDeployment], spec: ServiceSpec) -> bool:
    """Whether the last of these deployments to change a service has given it this spec."""
    written = [each.changes[spec.name].after for each in deployments if spec.name in each.changes]
    return bool(written) and history.is_same(written[-1], spec)
