"""Moves a rollout through its phases: finds the events that the slots' verdicts and the time bring about.

Differences from Docker: a slot whose tasks don't work in time counts as failed. The second batch waits until the first
has passed. An update is complete only when enough tasks work. A canary waits for promotion.
"""

from __future__ import annotations

from shoal.core.orchestrate import blue_green, spares
from shoal.core.orchestrate.phase import (
    FINISHED,
    IN_DOUBT,
    PAUSED,
    PROMOTED_MESSAGE,
    UNDER_WAY,
    Event,
    advance,
    is_canary_phase,
    storing,
    withholds,
    without_verdicts,
)
from shoal.core.orchestrate.plan import NewId, Plan
from shoal.core.orchestrate.restart import is_recovering
from shoal.core.orchestrate.rollout_failure import blamed_for_shortage, failing, find_failure, paused, shortage
from shoal.core.orchestrate.update import capacity, plan_replacements
from shoal.core.orchestrate.update_context import UpdateContext
from shoal.core.orchestrate.update_progress import Standing, UpdateProgress, measure, watch_ns
from shoal.core.settings.service import CANARY, PROMOTE_AFTER
from shoal.core.tasks.listening import CLOSED_PORT_REMEDY, OPENING_NS, is_partly_open, missing_ports, ports_text
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.rollouts import Rollout
from shoal.model.states import Phase, Verdict

# nodes acknowledge a network state outside the store, so no change announces it
TRAFFIC_POLL_NS = SECOND_NS // 10
BLOCKED_REASON = "because a service that it depends on isn't ready, and its own tasks don't run"


class RolloutStep:
    """A rollout's part of one plan. Restarts and scaling are planned between `fail` and `go_on`, with `context`."""

    def __init__(self, plan: Plan, context: UpdateContext) -> None:
        self._plan = plan
        self._stored = context
        self._progress = _observe(context)
        self.context = context.having(self._progress.rollout)

    def fail(self) -> bool:
        """Apply the failure action if that is due. It is then the plan's only action, as all else depends on it."""
        failure = find_failure(self.context, self._progress)
        action = None if failure is None else failing(self._stored.service, self.context, failure)
        if failure is None or action is None:
            return False
        self._plan.replace_all(action, f"the {self.context.word} has failed {failure.reason}")
        return True

    def go_on(self, new_id: NewId, awaits_dependency: bool) -> None:
        """Replace the next tasks, and store the rollout."""
        plan, context = self._plan, self.context
        for due_ns in (due_ns for slot in self._progress.slots for due_ns in slot.due_ns):
            plan.wait_until(due_ns, context.now_ns)
        spares.drop_useless(plan, context)
        is_blocked = awaits_dependency and is_recovering(plan, context.slots.values())
        rollout = _wait_for_dependency(plan, context) if is_blocked else _step(plan, context, self._progress, new_id)
        if not awaits_dependency:
            rollout = replace(rollout, blocked_since_ns=0)
        is_adopted = rollout.phase in IN_DOUBT and rollout != self._stored.service.rollout
        if rollout != self._stored.rollout or is_adopted:
            plan.add(storing(self._stored.service, rollout), f"its rollout is in the phase {rollout.phase}")


def _observe(context: UpdateContext) -> UpdateProgress:
    """Begin a rollout if it is time, and bring its verdicts up to date.

    Slots that turn up outdated after the end, for example on a paused node, are updated without a new rollout.
    """
    if not _has_work(context):
        return UpdateProgress(rollout=without_verdicts(context.rollout))
    rollout = advance(context.rollout, Event.BEGIN, context.now_ns)
    canary, slot_count = CANARY.of(context.service.spec.labels), len(context.all_slots)
    if canary is not None and canary.slots_of(slot_count) < slot_count:
        rollout = replace(rollout, spares_a_slot=True)
    progress = measure(context.having(rollout))
    rollout = progress.rollout
    if rollout.phase in PAUSED:
        return replace(progress, rollout=without_verdicts(rollout), slots=tuple(progress.slots_with(Verdict.MONITORED)))
    if rollout.phase == Phase.AWAITING_PROMOTION and rollout.passed != context.rollout.passed:
        return replace(progress, rollout=replace(rollout, message=_awaiting_message(context, progress)))
    if rollout.passed and canary is None and not progress.is_undecided:
        return replace(progress, rollout=advance(rollout, Event.SPREAD, context.now_ns))
    return progress


def _has_work(context: UpdateContext) -> bool:
    if context.rollout.phase in (Phase.ACCEPTED, *FINISHED):
        return any(map(context.has_outdated, context.slots.values())) or blue_green.is_ahead(context)
    return context.rollout.phase != Phase.UNTRIED or bool(context.slots)


def _wait_for_dependency(plan: Plan, context: UpdateContext) -> Rollout:
    if context.rollout.phase not in UNDER_WAY:
        return context.rollout
    since_ns = context.rollout.blocked_since_ns or context.now_ns
    if plan.wait_until(since_ns + context.progress_deadline_ns, context.now_ns):
        return paused(context, BLOCKED_REASON)
    return replace(context.rollout, blocked_since_ns=since_ns)


def _step(plan: Plan, context: UpdateContext, progress: UpdateProgress, new_id: NewId) -> Rollout:
    notice = plan_replacements(plan, context, progress, new_id) or _closed_port_notice(plan, context, progress)
    rollout = spares.start(plan, context, progress, new_id)
    # what this plan does to tasks doesn't show in the progress yet, and causes the next plan
    is_settled = not plan.actions and not progress.among(Standing.BUSY, Standing.QUEUED, Standing.WATCHED)
    if rollout.phase == Phase.AWAITING_PROMOTION and is_settled:
        return _await_promotion(plan, context, progress)
    if rollout.phase not in UNDER_WAY:
        return rollout
    if plan.guard is not None and plan.guard.kept and (reason := shortage(context, progress)):
        # the members would wait forever for a majority that this release has cost them
        return paused(context, reason, blamed_for_shortage(context, progress))
    if is_settled and not context.leaving and not capacity(context, progress):
        return _conclude(plan, context, progress)
    return replace(rollout, message=f"{context.word} in progress: {notice}") if notice else rollout


def _closed_port_notice(plan: Plan, context: UpdateContext, progress: UpdateProgress) -> str:
    """Name a port that a new task leaves closed although it has opened others. That is no slow start."""
    for task in (slot.task for slot in progress.among(Standing.BUSY)):
        closed = missing_ports(task)
        if not closed or not is_partly_open(task, context.revision_of(task).spec):
            continue
        if plan.wait_until(task.status.applied_at_ns + OPENING_NS, context.now_ns):
            what = f"did not open port {ports_text(closed)} within {OPENING_NS // SECOND_NS} seconds"
            return f"task {task.id} {what}; if that port stays closed, {CLOSED_PORT_REMEDY}"
    return ""


def _conclude(plan: Plan, context: UpdateContext, progress: UpdateProgress) -> Rollout:
    """End a phase in which no slot is waited for any more."""
    rollout, now_ns = context.rollout, context.now_ns
    if rollout.phase == Phase.TRIAL and not progress.slots and not progress.outdated:
        return advance(rollout, Event.EMPTY, now_ns)
    # clients that poll must get to see an update that had something to do
    had_work = progress.reached_count or rollout.cause
    if had_work and not plan.wait_until(rollout.started_at_ns + watch_ns(context.config), now_ns):
        return rollout
    if reason := shortage(context, progress):
        return paused(context, reason, blamed_for_shortage(context, progress))
    if is_canary_phase(context.service):
        return advance(rollout, Event.AWAIT, now_ns, _awaiting_message(context, progress))
    return _finish(plan, context)


def _finish(plan: Plan, context: UpdateContext) -> Rollout:
    """Complete an update once all traffic goes to the candidate."""
    rollout = advance(context.rollout, Event.SPREAD, context.now_ns)
    if blue_green.is_ahead(context):
        blue_green.switch(plan, context)
        return rollout
    if any(context.lookups.gets_traffic(task.id) for slot in context.slots.values() for task in context.stopping(slot)):
        plan.wake(context.now_ns + TRAFFIC_POLL_NS)
        return rollout
    return advance(rollout, Event.FINISH, context.now_ns, f"{context.word} completed")


def _await_promotion(plan: Plan, context: UpdateContext, progress: UpdateProgress) -> Rollout:
    """Promote the candidate once each of its present canaries has worked for the time that the service names."""
    rollout, after_ns = context.rollout, PROMOTE_AFTER.of(context.service.spec.labels)
    canaries = progress.slots_with(Verdict.PASSED)
    if after_ns and 0 < len(canaries) == len(progress.slots):
        passed_at_ns = max(each.task.ready_since_ns for each in canaries) + context.config.monitor
        if plan.wait_until(max(passed_at_ns, rollout.completed_at_ns) + after_ns, context.now_ns):
            return advance(rollout, Event.PROMOTE, context.now_ns, PROMOTED_MESSAGE)
    return rollout


def _awaiting_message(context: UpdateContext, progress: UpdateProgress) -> str:
    name, total = context.service.spec.name, len(context.slots)
    where = "have new tasks that take no traffic yet" if withholds(context.service) else "are updated"
    return (
        f"awaiting promotion: {total - len(progress.outdated)} of {total} slots {where}; "
        f"continue with `shoal service promote {name}` or go back with `shoal service rollback {name}`"
    )
