"""Decides whether a rollout has failed, says why, and applies the service's failure action."""

from __future__ import annotations

from shoal.core.orchestrate.phase import UNDER_WAY, UNPROMOTED, Event, accepts, advance, storing, with_rollout
from shoal.core.orchestrate.trial import has_done_its_work, has_failed
from shoal.core.orchestrate.update_context import RollbackTarget, UpdateContext
from shoal.core.orchestrate.update_progress import MAX_SETBACKS, SlotProgress, Standing, UpdateProgress, places_of
from shoal.core.routes.answers import bad_page_text
from shoal.core.settings.service import PRIMARY, PROGRESS_DEADLINE
from shoal.core.tasks.listening import CLOSED_PORT_REMEDY, is_at_former_port, resolved, waiting_message
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.status_causes import awaits_port, bad_page_of
from shoal.model.actions import Action, Replace
from shoal.model.base import Struct, replace
from shoal.model.objects import Service, Task
from shoal.model.rollouts import BlamedTask, Rollout
from shoal.model.states import Verdict


class Failure(Struct):
    """`reason` continues a sentence such as "update paused". `error`: that of a task that has ended."""

    reason: str
    blamed: BlamedTask
    error: str = ""


def find_failure(context: UpdateContext, progress: UpdateProgress) -> Failure | None:
    """Return why a rollout fails now, if it does."""
    phase = context.rollout.phase
    culprits = [*progress.among(Standing.OVERDUE), *progress.slots_with(Verdict.FAILED)]
    if phase in UNPROMOTED:
        # a canary is on trial for as long as it waits, and none of its failures is tolerated
        culprits += [each for each in progress.slots if _has_faltered(context, each.task)]
    elif phase not in UNDER_WAY or _are_tolerated(context, progress, culprits):
        return None
    return _failure_of(context, culprits[-1]) if culprits else None


def _are_tolerated(context: UpdateContext, progress: UpdateProgress, culprits: list[SlotProgress]) -> bool:
    ratio = len({*context.rollout.failed, *places_of(culprits)}) / progress.total
    return context.config.failure_action == "continue" or ratio <= context.config.max_failure_ratio


def _has_faltered(context: UpdateContext, canary: Task) -> bool:
    was_unready = bool(canary.status.unready_because) or canary.recovered_at_ns > context.rollout.completed_at_ns
    return was_unready or (has_failed(canary, context.service) and not has_done_its_work(canary, context.service))


def _failure_of(context: UpdateContext, slot: SlotProgress) -> Failure:
    task, spec = slot.task, context.service.spec
    if has_failed(task, context.service):
        reason = f"due to failure or early termination of task {task.id}"
        return Failure(reason=reason, blamed=BlamedTask(id=task.id), error=task.status.err)
    if slot.standing != Standing.OVERDUE:
        return _because_of(task, "failed its readiness check", error=task.status.unready_because)
    if (page := bad_page_of(task)) is not None:
        return _because_of(task, bad_page_text(page))
    if is_at_former_port(task):
        ports = waiting_message(resolved(task.awaited_ports, task), task.status.listening_ports or ())
        return _because_of(task, f"{ports}: correct the port of its route")
    deadline = PROGRESS_DEADLINE.text(spec.labels)
    return _because_of(task, f"did not start within {deadline}: {_cause(context, slot)}")


def _because_of(task: Task, text: str, error: str = "") -> Failure:
    return Failure(reason=f"because task {task.id} {text}", blamed=BlamedTask(id=task.id, text=text), error=error)


def _cause(context: UpdateContext, slot: SlotProgress) -> str:
    """Return why a slot doesn't work."""
    status = slot.task.status
    if slot.task.is_ready and slot.trial.setback_count == MAX_SETBACKS:
        return "its slot keeps failing"
    if status.err:
        return status.err
    if is_down(context.nodes.get(slot.task.node_id)):
        return "its node is down"
    if awaits_port(status):
        return f"it {status.message}: {CLOSED_PORT_REMEDY}"
    if slot.task.is_ready and status.is_provisional:
        return "it has passed an early health check, but no later check has confirmed that"
    if slot.task.is_ready:
        return f"no task passes the check in {PRIMARY}"
    return f"it is {status.unready_because or status.state.word}"


def shortage(context: UpdateContext, progress: UpdateProgress) -> str:
    """Return why an update that went on through its failures can't count as completed; empty if it can."""
    missing = progress.among(Standing.OVERDUE, Standing.ABANDONED)
    if len(missing) <= context.config.max_failure_ratio * progress.total:
        return ""
    last = missing[-1]
    return f"because {len(missing)} of {progress.total} slots run no new task; {last.task.id}: {_cause(context, last)}"


def blamed_for_shortage(context: UpdateContext, progress: UpdateProgress) -> BlamedTask | None:
    """Return the task that `shortage` names."""
    missing = progress.among(Standing.OVERDUE, Standing.ABANDONED)
    return BlamedTask(id=missing[-1].task.id, text=_cause(context, missing[-1])) if missing else None


def failing(stored: Service, context: UpdateContext, failure: Failure) -> Action | None:
    """Return the action that rolls a failed update back, pauses it or holds it; None if it is held already."""
    reason, blamed = failure.reason, failure.blamed
    may_undo = context.config.failure_action == "rollback" and accepts(context.rollout, Event.UNDO)
    if may_undo and (target := context.lookups.rollback_target()) is not None:
        if not target.obstacle:
            return Replace(object=_rolled_back(context, target, failure), expected_version=stored.meta.version)
        remark = f"; it can't be rolled back: {target.obstacle}"
        reason += remark
        blamed = replace(blamed, text=blamed.text + remark)
    return storing(stored, paused(context, reason, blamed)) if accepts(context.rollout, Event.FAIL) else None


def paused(context: UpdateContext, reason: str, blamed: BlamedTask | None = None) -> Rollout:
    rollout = context.rollout
    what = f"{rollout.message}; not promoted automatically" if rollout.phase in UNPROMOTED else f"{context.word} paused"
    halted = advance(rollout, Event.FAIL, context.now_ns, f"{what} {reason}")
    # a rollback that fails keeps its cause, and so the task that the cause names
    return halted if halted.cause else replace(halted, blamed=blamed)


def _rolled_back(context: UpdateContext, target: RollbackTarget, failure: Failure) -> Service:
    failed = context.rollout
    cause = ": ".join(filter(None, (failure.reason, failure.error)))
    about_task = ": ".join(filter(None, (failure.blamed.text, failure.error)))
    rollback = replace(
        advance(failed, Event.UNDO, context.now_ns, f"update rolled back {failure.reason}"),
        first_version=target.spec_version,
        unproven_versions=(*failed.unproven_versions, failed.candidate_version),
        is_trusted=True,
        committed=(),
        # as in Docker; no deadline counts from it
        started_at_ns=failed.started_at_ns,
        cause="; ".join((cause, *target.warnings)),
        blamed=replace(failure.blamed, text="; ".join((about_task, *target.warnings))),
    )
    restored = replace(
        context.service,
        spec=target.spec,
        spec_version=target.spec_version,
        previous_spec_version=0,
        previous_spec=None,
        passed_over_version=0,
        scaled_replicas=None,
    )
    return with_rollout(restored, rollback)
