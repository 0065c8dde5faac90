"""Enters what the present tasks show into a rollout's trials, and says how each slot stands.

A task that has failed stays wanted until the orchestrator has seen it. So a slot's history matters only
for the task that has caused a restart, which is never deleted.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, auto

from shoal.core.members.primary import claims
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.slots import Slot, age_key, has_ended_by_itself, has_no_place
from shoal.core.orchestrate.trial import has_done_its_work, has_started
from shoal.core.orchestrate.update_context import UpdateContext
from shoal.core.routes.answers import patience_ns
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.update_order import stop_duration_ns
from shoal.core.settings.service import PRIMARY
from shoal.core.tasks.finishing import MAX_JOB_NS, is_finishing
from shoal.core.tasks.listening import OPENING_NS, is_at_former_port
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.regular_exits import has_ended_as_usual
from shoal.core.tasks.status_causes import bad_page_of
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct, replace
from shoal.model.objects import Task
from shoal.model.page_checks import BadPage
from shoal.model.rollouts import Rollout, SlotKey, SlotTrial
from shoal.model.specs import UpdateConfig
from shoal.model.states import TaskState, Verdict

# a slot that has stopped working so often gets no new deadline, and if it has failed, it holds up no other slot
MAX_SETBACKS = 3
# limits the size of a log entry; the deadlines of further slots begin when earlier trials have ended
MAX_STORED_TRIALS = 2000
# no change of this service shows that the others have passed
OTHER_SERVICES_POLL_NS = SECOND_NS


class Standing(Enum):
    """What a slot with the candidate means for the update."""

    # it takes a place in the batch: its task is starting, or the delay after that start lasts
    BUSY = auto()
    # its old task stays for the majority of the members, which has no deadline
    QUEUED = auto()
    # the update can go on to other slots, but can't end
    WATCHED = auto()
    DONE = auto()
    # nothing has come to work there within the progress deadline
    OVERDUE = auto()
    # its task has failed and isn't restarted
    ABANDONED = auto()


class SlotProgress(Struct):
    """A slot with the candidate. `due_ns`: the times at which its standing may change by itself."""

    task: Task
    trial: SlotTrial
    standing: Standing
    due_ns: tuple[int, ...] = ()


class UpdateProgress(Struct):
    """The rollout with its new verdicts, the slots that have the candidate, and those that still wait for it."""

    rollout: Rollout
    slots: tuple[SlotProgress, ...] = ()
    outdated: tuple[Slot, ...] = ()

    def among(self, *standings: Standing) -> list[SlotProgress]:
        return [each for each in self.slots if each.standing in standings]

    def slots_with(self, verdict: Verdict) -> list[SlotProgress]:
        return [each for each in self.slots if each.trial.verdict == verdict]

    @property
    def reached_count(self) -> int:
        """The number of slots that this attempt has had to watch."""
        return len({*self.rollout.passed, *self.rollout.failed, *(trial.place for trial in self.rollout.trials)})

    @property
    def total(self) -> int:
        """The number of slots to update, at least 1 so that one can divide by it."""
        return max(1, len(self.outdated) + self.reached_count)

    @property
    def is_undecided(self) -> bool:
        """Whether a slot has yet to pass or to fail."""
        decided = {*self.rollout.failed, *places_of(self.slots_with(Verdict.PASSED))}
        return not decided.issuperset(places_of(self.among(Standing.BUSY, Standing.WATCHED)))


def places_of(slots: Iterable[SlotProgress]) -> list[SlotKey]:
    return [each.trial.place for each in slots]


def watch_ns(config: UpdateConfig) -> int:
    """Return how long an update goes on after its last task has started, as in Docker."""
    return config.delay + SECOND_NS if config.delay >= config.monitor else config.monitor


def measure(context: UpdateContext) -> UpdateProgress:
    """Judge the present task of each slot."""
    trials = {trial.place: trial for trial in context.rollout.trials}
    passed = set(context.rollout.passed)
    # if all new tasks are on nodes that are down, the release may be the cause
    slots = context.slots or {key: slot for key, slot in context.unavailable.items() if _is_lost(context, slot)}
    tasks = {key: task for key, slot in slots.items() if (task := _candidate_task(context, slot, key in trials))}
    outdated = tuple(slot for key, slot in context.slots.items() if key not in tasks and context.has_outdated(slot))
    verdicts = {place: context.judge(task) for place, task in tasks.items()}
    if tasks and not outdated and _lacks_primary(context):
        last = max(tasks, key=lambda place: age_key(tasks[place]))
        verdicts[last] = Verdict.PENDING if verdicts[last].is_working else verdicts[last]
    found = tuple(
        _measure_slot(context, slots[place], task, verdicts[place], trials.get(place), place in passed)
        for place, task in sorted(tasks.items())
    )
    progress = UpdateProgress(rollout=context.rollout, slots=found, outdated=outdated)
    return replace(progress, rollout=_recorded(context, progress))


def _is_lost(context: UpdateContext, slot: Slot) -> bool:
    return is_down(context.nodes.get(slot.latest.node_id))


def _candidate_task(context: UpdateContext, slot: Slot, is_on_trial: bool) -> Task | None:
    """Return the task that speaks for the candidate in a slot, if there is one."""
    tasks = slot.present
    last_ended = next(filter(has_ended_by_itself, reversed(slot.tasks)), None)
    if last_ended is not None and has_ended_as_usual(last_ended, context.service) and not context.has_outdated(slot):
        # its next run may be a day away
        tasks = [*tasks, last_ended]
    if is_on_trial and has_ended_by_itself(slot.latest):
        # it wasn't restarted, and the outdated task may run on beside it
        tasks = [slot.latest, *tasks]
    return next((task for task in reversed(tasks) if not context.is_dirty(task)), None)


def _lacks_primary(context: UpdateContext) -> bool:
    """Whether the service's name leads nowhere."""
    tasks = (task for slot in context.all_slots for task in slot.wanted)
    return PRIMARY.is_set(context.service.spec.labels) and not any(map(claims, tasks))


def _measure_slot(
    context: UpdateContext, slot: Slot, task: Task, verdict: Verdict, before: SlotTrial | None, has_passed: bool
) -> SlotProgress:
    fresh = SlotTrial(place=slot.place, verdict=verdict)
    # a task may have become ready without a stored trial
    is_recent = task.ready_since_ns >= max(context.rollout.started_at_ns, context.now_ns - watch_ns(context.config))
    is_long_past = before is None and verdict == Verdict.PASSED and not is_recent
    if is_long_past or has_done_its_work(task, context.service):
        return SlotProgress(task=task, trial=fresh, standing=Standing.DONE)
    if context.is_rollback and task.spec_version < context.rollout.first_version and not context.has_outdated(slot):
        return _measure_untouched(context, task, verdict, before or fresh)
    if not task.is_wanted and has_ended_by_itself(task):
        return SlotProgress(task=task, trial=fresh, standing=Standing.ABANDONED)
    if _awaits_majority(context, slot, task):
        return SlotProgress(task=task, trial=fresh, standing=Standing.QUEUED)
    if not task.node_id and _lacks_its_host(context, slot):
        # If the release can't be tried anywhere, it has no deadline, and starts when the host is back.
        is_untried = all(_lacks_its_host(context, other) for other in context.slots.values())
        if is_untried or not (context.in_order or has_members(context.service)):
            return SlotProgress(task=task, trial=fresh, standing=Standing.BUSY if is_untried else Standing.DONE)
    if verdict == Verdict.PENDING and (vacated_at_ns := _vacated_at_ns(context, slot)) > context.now_ns:
        return SlotProgress(task=task, trial=fresh, standing=Standing.BUSY, due_ns=(vacated_at_ns,))
    if not task.node_id and context.lookups.awaits_finishing_job():
        return SlotProgress(task=task, trial=fresh, standing=Standing.BUSY)
    if has_passed:
        trial = _next_trial(context, before or replace(fresh, verdict=Verdict.PASSED), task, verdict)
    else:
        trial = replace(_next_trial(context, before or fresh, task, verdict), ready_at_ns=task.ready_since_ns)
    if (page := bad_page_of(task)) is not None:
        return _measure_bad_page(context, task, trial, page)
    trial = replace(trial, bad_page_since_ns=0)
    if task.former_ports and is_at_former_port(task):
        # with stop-first, a mistyped port would keep the site down until the progress deadline
        given_up_ns = min(task.status.applied_at_ns + OPENING_NS, trial.waiting_since_ns + context.progress_deadline_ns)
        standing = Standing.OVERDUE if given_up_ns <= context.now_ns else Standing.BUSY
        return SlotProgress(task=task, trial=trial, standing=standing, due_ns=(given_up_ns,))
    due_ns = (
        trial.waiting_since_ns + context.progress_deadline_ns,
        trial.ready_at_ns + context.config.delay,
        trial.ready_at_ns + watch_ns(context.config),
        task.ready_since_ns + context.config.monitor,
    )
    return SlotProgress(task=task, trial=trial, standing=_standing(context, trial, has_passed), due_ns=due_ns)


def _measure_bad_page(context: UpdateContext, task: Task, trial: SlotTrial, page: BadPage) -> SlotProgress:
    """Measure a slot whose task has started, but answers worse than an old one. It may need another new service."""
    since_ns = 0 if context.lookups.awaits_other_services() else trial.bad_page_since_ns or context.now_ns
    trial = replace(trial, waiting_since_ns=0, bad_page_since_ns=since_ns)
    # the check of routes, too, would begin only after the monitoring period
    limit_ns = watch_ns(context.config) + patience_ns(page.status, [context.service.spec])
    standing = Standing.OVERDUE if since_ns and since_ns + limit_ns <= context.now_ns else Standing.BUSY
    return SlotProgress(task=task, trial=trial, standing=standing, due_ns=(context.now_ns + OTHER_SERVICES_POLL_NS,))


def _measure_untouched(context: UpdateContext, task: Task, verdict: Verdict, before: SlotTrial) -> SlotProgress:
    """Measure a slot that already had what a rollback returns to. Its task only has to run in the end."""
    if verdict.is_working or not task.is_wanted:
        return SlotProgress(task=task, trial=SlotTrial(place=before.place), standing=Standing.DONE)
    trial = _next_trial(context, before, task, Verdict.PENDING)
    deadline_ns = trial.waiting_since_ns + context.progress_deadline_ns
    standing = Standing.OVERDUE if deadline_ns <= context.now_ns else Standing.WATCHED
    return SlotProgress(task=task, trial=trial, standing=standing, due_ns=(deadline_ns,))


def _next_trial(context: UpdateContext, before: SlotTrial, task: Task, verdict: Verdict) -> SlotTrial:
    """Return a trial with a new verdict. The deadline runs while the slot doesn't work, or keeps breaking."""
    # A task may also end before it was ever seen to work. With `continue`, a release in which all do so would spread.
    has_failed_at_once = (before.verdict, verdict) == (Verdict.PENDING, Verdict.FAILED) and _is_within_ratio(context)
    is_setback = before.verdict.is_working > verdict.is_working or has_failed_at_once
    setback_count = min(before.setback_count + is_setback, MAX_SETBACKS)
    if verdict == Verdict.PASSED and task.ready_since_ns + context.progress_deadline_ns <= context.now_ns:
        setback_count = 0
    is_relieved = verdict.is_working and setback_count < MAX_SETBACKS
    waiting_since_ns = 0 if is_relieved else before.waiting_since_ns or context.now_ns
    return replace(before, verdict=verdict, setback_count=setback_count, waiting_since_ns=waiting_since_ns)


def _is_within_ratio(context: UpdateContext) -> bool:
    return max(len(context.rollout.failed), 1) <= context.config.max_failure_ratio * len(context.all_slots)


def _standing(context: UpdateContext, trial: SlotTrial, has_passed: bool) -> Standing:
    now_ns, is_passing = context.now_ns, trial.verdict == Verdict.PASSED
    if not is_passing and 0 < trial.waiting_since_ns <= now_ns - context.progress_deadline_ns:
        return Standing.OVERDUE
    if not is_passing and trial.setback_count == MAX_SETBACKS and trial.place in context.rollout.failed:
        return Standing.WATCHED
    if not trial.verdict.is_working or trial.ready_at_ns + context.config.delay > now_ns:
        return Standing.BUSY
    # a slot that has passed and was restarted only has to work again
    is_proven = is_passing or (has_passed and trial.setback_count > 0)
    return Standing.DONE if is_proven and trial.ready_at_ns + watch_ns(context.config) <= now_ns else Standing.WATCHED


def _lacks_its_host(context: UpdateContext, slot: Slot) -> bool:
    """Only Shoal's deployments make up for a host that is down; other services keep Docker's rules."""
    return context.service.deployed is not None and all(map(context.lookups.waits_for_lost_node, slot.present))


def _awaits_majority(context: UpdateContext, slot: Slot, successor: Task) -> bool:
    is_prepared = successor.status.state == TaskState.READY or (successor.pulled and has_no_place(successor))
    return is_prepared and slot.is_running and has_members(context.service)


def _vacated_at_ns(context: UpdateContext, slot: Slot) -> int:
    """Return when the grace periods of a slot's outdated tasks end; 0 if none is stopping."""
    stopping = filter(context.is_dirty, context.stopping(slot))
    # the last change of such a task was the request to stop, or its report that it is finishing its job
    return max((task.meta.updated_at_ns + _time_to_stop_ns(context, task) for task in stopping), default=0)


def _time_to_stop_ns(context: UpdateContext, task: Task) -> int:
    return stop_duration_ns(context.revision_of(task).spec) + (MAX_JOB_NS if is_finishing(task) else 0)


def _recorded(context: UpdateContext, progress: UpdateProgress) -> Rollout:
    """Return the rollout with the present verdicts. A slot that is gone takes its verdicts along."""
    rollout, spec = context.rollout, context.service.spec
    trials = [each.trial for each in progress.slots if each.standing != Standing.DONE or each.trial.setback_count]
    tried = {trial.place for trial in rollout.trials}
    passing = set(places_of(progress.slots_with(Verdict.PASSED)))
    committed = passing.union(rollout.committed)
    if not context.starts_first:
        committed.update(each.trial.place for each in progress.slots if has_started(each.task))
    places = {*context.slots, *context.unavailable}
    # data outlives its slot, and the slot of a global service outlives a drain
    if not keeps_data(spec):
        committed = {place for place in committed if place in places or place in context.nodes}
    return replace(
        rollout,
        trials=tuple(trials[:MAX_STORED_TRIALS]),
        passed=tuple(sorted(places & {*rollout.passed, *(passing & tried)})),
        failed=tuple(sorted(places & {*rollout.failed, *places_of(progress.slots_with(Verdict.FAILED))})),
        committed=tuple(sorted(committed)),
    )
