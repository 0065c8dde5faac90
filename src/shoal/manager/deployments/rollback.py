"""Plans a person's rollback of a stack: one log entry, and what to tell that person."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from shoal.core.deployments import history
from shoal.core.deployments.manual_changes import failed_hotfixes
from shoal.core.deployments.phases import Event, advance
from shoal.core.deployments.rollback_target import StackTarget, requested_target
from shoal.core.deployments.service_reports import Condition
from shoal.core.deployments.site_checks import with_earlier_standard
from shoal.core.deployments.transitions import verdict_so_far
from shoal.core.deployments.verdict import present_reports
from shoal.core.effects.by_hand import changes_by_hand, without_stop
from shoal.core.effects.keys import salted
from shoal.core.effects.wording import lines_to_store, summary_lines
from shoal.core.images.holders import why_it_cannot_start
from shoal.core.services.kinds import as_observed, has_clients
from shoal.errors import InvalidArgument
from shoal.lib.units import SECOND_NS
from shoal.manager.control.effects import effects_of_way_back
from shoal.manager.control.service_plans import ended_protections
from shoal.manager.deployments.recording import new_record
from shoal.manager.deployments.restoring import Restoring, RollbackStep
from shoal.model.base import Spec, replace
from shoal.model.deployments import DeploymentPhase, DeploymentState, StackDeployment
from shoal.model.objects import Secret
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.deployed_services import ServiceKind
from shoal.model.stacks.effects import Effect
from shoal.store.store import Planned
from shoal.store.view import View

_RETURNS_HALFWAY = "it returns only to the release of a failed deployment, which the undo had left it"


class RollbackRequest(NamedTuple):
    """`to`: None for the last deployment that was live. `left_out`: the services and secrets that stay as they are."""

    to: int | None
    author: str
    left_out: Collection[str] = ()


class RollbackPlan(Spec):
    """`to`: the deployment to which it returns. `number`: its own if it `is_recorded`, and else the last one.

    `after`: the last deployment before it. `release`: the deployment that first had the release of `to`. Its commit and
    age are empty if it has left the history.
    """

    to: int
    number: int
    services: tuple[RollbackStep, ...]
    is_recorded: bool
    is_of_hotfixes: bool
    after: int
    release: int
    effects: tuple[Effect, ...]
    commit: str = ""
    commit_subject: str = ""
    age_seconds: int | None = None


def plan_rollback(
    view: View, stack: str, request: RollbackRequest, new_id: Callable[[], str], now_ns: int
) -> Planned[RollbackPlan]:
    """Return one log entry, with what it does. Raises InvalidArgument."""
    whole = _without_stops(view, stack, requested_target(view, stack, request.to))
    target, left_out = _without(view, whole, request.left_out), sorted(whole.changes.keys() & set(request.left_out))
    restoring = Restoring(view, new_id, now_ns, kept_secrets=request.left_out)
    stored = history.history_of(view, stack)
    last, by_number = stored[-1], {deployment.number: deployment for deployment in stored}
    restoring.restore(target.changes, target.left_at_ns, target.unproven)
    refusals = [*restoring.refusals, *_lost_images(view, restoring)]
    if refusals:
        remedy = f"deploy the earlier files again, or choose another deployment from `shoal stack history {stack}`"
        raise InvalidArgument("\n".join(["nothing was rolled back:", *refusals, remedy]))
    runs = _single_runs(view, stack, now_ns)
    if not target.is_of_hotfixes:
        _withdraw_later_releases(view, restoring, target, stored, runs, left_out)
    restoring.accept([*target.changes, *last.state.watched, *failed_hotfixes(view, last)])
    effects = effects_of_way_back(view, restoring.view, stack, is_of_hotfixes=target.is_of_hotfixes)
    record = new_record(view, stack, tuple(target.changes), request.author, now_ns)
    record = history.with_actual_changes(restoring.view, record)
    if request.left_out and not record.changes:
        raise InvalidArgument(f"nothing was rolled back: without {', '.join(request.left_out)}, nothing would change")
    actions, state = restoring.actions, verdict_so_far(view, last, now_ns)
    if not target.is_of_hotfixes and (record.changes or not state.was_live):
        state = replace(
            advance(state, Event.ROLL_BACK, now_ns), returns_to=target.number, accepted_runs=runs, phase_since_ns=now_ns
        )
        is_partial = bool(left_out) or any(step.is_refused and step.name not in runs for step in restoring.steps)
        actions += history.plan_state(view, last, replace(state, is_unreported=False, is_partly_rolled_back=is_partial))
    restored = by_number.get(target.number)
    release = target.number if restored is None else restored.release_number
    if record.changes:
        record = replace(record, restored_number=release, effects=lines_to_store(summary_lines(stack, effects)))
        own = _as_rollback(view, record, restored or record, target, runs, now_ns)
        own_state = with_earlier_standard(own.state, last.state)
        actions += history.plan_storing(view, replace(own, state=own_state))
    steps = _with_kept_services(_with_old_changes(restoring.steps, target), stack, target)
    steps += [RollbackStep(name=name, outcome="kept") for name in left_out]
    plan = RollbackPlan(
        to=target.number,
        number=record.number if record.changes else last.number,
        services=tuple(_with_remarks(view, stored, steps)),
        is_recorded=bool(record.changes),
        is_of_hotfixes=target.is_of_hotfixes,
        after=last.number,
        release=release,
        effects=tuple(salted([*effects, *_ended_protections(view, restoring)], stack, last.at_ns, release)),
    )
    return Planned(actions, _with_origin(plan, by_number.get(release, restored), now_ns))


def _ended_protections(view: View, restoring: Restoring) -> Iterator[Effect]:
    for step in restoring.steps:
        service, restored = view.service_named(step.name), restoring.view.service_named(step.name)
        if step.outcome == "restored" and service is not None and restored is not None:
            yield from ended_protections(view, service, restored)


def _lost_images(view: View, restoring: Restoring) -> Iterator[str]:
    """A scheduled job would take a lost image without complaint, and fail only at its next run."""
    returned = (step.name for step in restoring.steps if step.outcome in ("restored", "created"))
    for service in filter(None, map(restoring.view.service_named, returned)):
        if reason := why_it_cannot_start(service.spec, list(view.nodes())):
            yield f"{service.spec.name}: {reason}"


def _with_origin(plan: RollbackPlan, first: StackDeployment | None, now_ns: int) -> RollbackPlan:
    if first is None:
        return plan
    age_seconds = max(now_ns - first.at_ns, 0) // SECOND_NS
    return replace(plan, commit=first.commit, commit_subject=first.commit_subject, age_seconds=age_seconds)


def _without_stops(view: View, stack: str, target: StackTarget) -> StackTarget:
    earlier = [deployment for deployment in history.history_of(view, stack) if deployment.number <= target.number]
    changes = {}
    for name, change in target.changes.items():
        service = view.service_named(name)
        changes[name] = without_stop(earlier, view.revisions_of(service.id) if service else (), change)
    return replace(target, changes=changes)


def _without(view: View, target: StackTarget, left_out: Collection[str]) -> StackTarget:
    for name in left_out:
        if name not in target.changes and view.by_name(Secret, name) is None:
            choices = ", ".join(sorted(target.changes)) or "no service"
            raise InvalidArgument(f"--leave-out {name}: that is no secret, and the rollback changes {choices}")
    return replace(target, changes={name: change for name, change in target.changes.items() if name not in left_out})


def _single_runs(view: View, stack: str, now_ns: int) -> tuple[str, ...]:
    services = history.services_of(view, stack)
    return tuple(
        service.spec.name for service in services if as_observed(view, service, now_ns).kind == ServiceKind.ONE_SHOT
    )


def _withdraw_later_releases(
    view: View,
    restoring: Restoring,
    target: StackTarget,
    stored: Sequence[StackDeployment],
    runs: Sequence[str],
    left_out: Collection[str],
) -> None:
    *earlier, last = stored
    # a migration of an undone deployment isn't among the changes, and stays withdrawn
    passed = [deployment for deployment in earlier if deployment.number <= target.number and deployment.state.was_live]
    withdrawn = [
        service.spec.name
        for service in history.services_of(view, last.stack)
        if service.is_withdrawn and not _was_written_by(passed, service.spec)
    ]
    unreturned = [*withdrawn, *(step.name for step in restoring.steps if step.is_refused)]
    single_runs = [name for name in unreturned if name in runs or name in withdrawn]
    restoring.withdraw(last.stack, [*unreturned, *left_out], single_runs if not target.unproven else ())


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
        worked_before=watched,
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
        note=f"rollback to {record.restored_number}",
        restored_number=record.restored_number,
        effects=record.effects,
        key_salt=str(record.at_ns),
        state=replace(state, broken_before=_waiting_for_nodes(view, record.stack, now_ns)),
        # no later rollback may bring a hotfix back
        changes={} if target.is_of_hotfixes else record.changes,
    )


def _waiting_for_nodes(view: View, stack: str, now_ns: int) -> tuple[str, ...]:
    reports = present_reports(view, stack, now_ns)
    return tuple(report.name for report in reports if report.condition == Condition.WAITING_FOR_NODE)


def _with_remarks(view: View, stored: Sequence[StackDeployment], steps: Sequence[RollbackStep]) -> list[RollbackStep]:
    """Name what visitors may not expect: a change by hand that stays, and the gap when a renamed site returns."""
    by_name = {step.name: step for step in steps}
    for service in history.services_of(view, stored[-1].stack):
        name, spec = service.spec.name, service.spec
        step = by_name.get(name, RollbackStep(name=name, outcome="kept"))
        if step.outcome == "kept" and changes_by_hand(stored, view.revisions_of(service.id), spec, spec):
            warning = f"it keeps a hotfix or another change by hand; see `shoal service history {name}`"
            by_name[name] = replace(step, warnings=(*step.warnings, warning))
    removed = [view.service_named(step.name) for step in steps if step.outcome == "removed"]
    if any(service is not None and has_clients(service.spec) for service in removed):
        earlier = {
            name: change.before for deployment in stored for name, change in deployment.changes.items() if change.before
        }
        for step in steps:
            if step.outcome == "created" and step.name in earlier and has_clients(earlier[step.name]):
                warning = "its routes and ports don't answer until it works"
                by_name[step.name] = replace(step, warnings=(*step.warnings, warning))
    return list(by_name.values())


def _with_old_changes(steps: Sequence[RollbackStep], target: StackTarget) -> Iterator[RollbackStep]:
    """A service returns to what it was before the deployment, and a person may have changed it by then."""
    for step in steps:
        change = target.changes[step.name]
        if step.outcome not in ("restored", "created") or not change.had_manual_change or change.before is None:
            yield step
        else:
            warning = f"it gets back a hotfix or another change by hand; see `shoal service history {step.name}`"
            yield replace(step, warnings=(*step.warnings, warning))


def _with_kept_services(steps: Iterable[RollbackStep], stack: str, target: StackTarget) -> list[RollbackStep]:
    """Add the services that an undo has kept. If a later deployment has changed one again, that change is undone."""
    remedy, by_name = f"shoal rollback --to {target.number} {stack}", {step.name: step for step in steps}
    for name, reason in target.left_out.items():
        step = by_name.get(name, RollbackStep(name=name, outcome="kept"))
        warning = f"it {reason}" if step.outcome == "kept" else _RETURNS_HALFWAY
        by_name[name] = replace(step, warnings=(*step.warnings, warning), remedy=remedy)
    return list(by_name.values())


def _was_written_by(deployments: Sequence[StackDeployment], spec: ServiceSpec) -> bool:
    """Whether the last of these deployments to change a service has given it this spec."""
    written = [deployment.changes[spec.name].after for deployment in deployments if spec.name in deployment.changes]
    return bool(written) and history.is_same(written[-1], spec)
