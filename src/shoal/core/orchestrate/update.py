"""Replaces outdated tasks by those of the candidate, as far as the rollout's phase allows.

Unlike in Docker, a new task is prepared (READY) before the one it replaces is stopped, so that a missing image never
costs a replica. If the two can never share a node, the old one is stopped first.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.members.primary import claims
from shoal.core.orchestrate import blue_green, spares
from shoal.core.orchestrate.evacuation import replacements
from shoal.core.orchestrate.phase import HALTED, PAUSED, is_canary_phase, withholds
from shoal.core.orchestrate.plan import NewId, Plan, task_label
from shoal.core.orchestrate.rebalance import is_incoming
from shoal.core.orchestrate.slot_release import has_stable, trial_size
from shoal.core.orchestrate.slots import Slot, has_no_place
from shoal.core.orchestrate.traffic_switch import keeps_last_old_task
from shoal.core.orchestrate.trial import has_done_its_work
from shoal.core.orchestrate.update_context import UpdateContext
from shoal.core.orchestrate.update_progress import Standing, UpdateProgress, places_of
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.update_order import excludes_overlap, updates_start_first
from shoal.lib.units import SECOND_NS
from shoal.model.actions import PatchTask
from shoal.model.objects import Task
from shoal.model.rollouts import SlotKey
from shoal.model.states import Phase, TaskState, Verdict

# a member that is unready for longer than an election takes
BROKEN_AFTER_NS = 45 * SECOND_NS


def plan_replacements(plan: Plan, context: UpdateContext, progress: UpdateProgress, new_id: NewId) -> str:
    """Start and stop the tasks whose turn it is. Returns a notice if a slot has no room for two tasks."""
    phase, notices = context.rollout.phase, [""]
    blue_green.tidy(plan, context)
    if withholds(context.service):
        if phase in PAUSED:
            blue_green.give_up(plan, context, new_id)
        elif phase not in HALTED:
            blue_green.start(plan, context, _unplanned(plan, progress.outdated), new_id)
    elif phase not in HALTED:
        for slot in _next_batch(plan, context, progress):
            _start_successor(plan, context, progress, slot, new_id)
        waiting = _awaiting_a_turn(plan, context, progress)
        slots = (slot for slot in context.slots.values() if slot.active[1:] and slot.place not in waiting)
        notices += (_hand_over(plan, context, progress, slot) for slot in slots)
    for slot in context.all_slots:
        for part in slot.by_traffic():
            _keep_one_task(plan, context, part)
    return max(notices)


def _unplanned(plan: Plan, slots: Iterable[Slot]) -> list[Slot]:
    """Leave out the slots in which this plan restarts a task. The next plan sees which release that has."""
    return [slot for slot in slots if slot.place not in plan.created_places]


def capacity(context: UpdateContext, progress: UpdateProgress) -> int:
    """Return how many more slots may get the candidate now."""
    if context.rollout.phase == Phase.TRIAL and not all(map(context.is_dirty, context.leaving)):
        return 0
    limits = [len(progress.outdated)]
    if parallelism := context.config.parallelism:
        # the repair of a broken member may overtake a slot that waits for the majority
        is_sound = all(slot.is_working for slot in progress.outdated)
        busy = progress.among(Standing.BUSY, Standing.QUEUED) if is_sound else progress.among(Standing.BUSY)
        limits.append(parallelism - len(busy))
        if context.is_trial and len(context.rollout.passed) < parallelism and progress.is_undecided:
            limits.append(parallelism - progress.reached_count)
    if is_canary_phase(context.service):
        limits.append(trial_size(context, len(context.all_slots)) - len(progress.slots))
    return max(0, min(limits))


def _next_batch(plan: Plan, context: UpdateContext, progress: UpdateProgress) -> list[Slot]:
    # a stand-in for a task on a lost node takes that task's place in the batch, but doesn't show in the progress yet
    if not plan.created_places.isdisjoint(context.unavailable) or not (count := capacity(context, progress)):
        return []
    # slots with data are scaled away from the highest, which must take a doubtful release first
    is_descending = context.in_order or keeps_data(context.service.spec)
    slots = sorted(_unplanned(plan, progress.outdated), key=lambda slot: slot.place, reverse=is_descending)
    if not is_descending:
        # their successors may get nodes with good paths, and then serve while the others are replaced
        cut_off_tasks = context.lookups.cut_off_tasks()
        slots.sort(key=lambda slot: -cut_off_tasks.get(slot.latest.id, 0))
    if context.spares:
        # these slots free the room that the others lack
        slots.sort(key=lambda slot: spares.spare_of(context, slot) is None)
    if context.rollout.phase == Phase.TRIAL:
        slots.sort(key=lambda slot: has_stable(context, slot))
    if context.in_order:
        # a broken slot comes first: stopping another beside it could cost a cluster its majority
        slots.sort(key=lambda slot: slot.is_working)
    slots.sort(key=lambda slot: any(map(claims, slot.active)))
    return slots[:count]


def _start_successor(plan: Plan, context: UpdateContext, progress: UpdateProgress, slot: Slot, new_id: NewId) -> None:
    if any(_keeps_member(plan, context, progress, task) for task in slot.active):
        return
    if slot.is_running and (spare := spares.spare_of(context, slot)):
        spares.take(plan, context, spare)
        return
    order = context.config.order
    desired = TaskState.RUNNING if order == "start-first" and slot.is_running else TaskState.READY
    plan.create(context.service, new_id, context.now_ns, desired, f"update, {order}", *slot.number_and_node)
    if not slot.is_running:
        plan.stop(slot.active, "an update replaces it")


def _awaiting_a_turn(plan: Plan, context: UpdateContext, progress: UpdateProgress) -> list[SlotKey]:
    """Return the slots that keep their old tasks for now, although their successors are prepared.

    An overdue slot has given up its place in the batch. If its successor is prepared after all, it goes last and alone.
    """
    if not context.config.parallelism:
        return []
    prepared = (each for each in progress.among(Standing.OVERDUE) if each.task.status.state == TaskState.READY)
    late = [place for place in places_of(prepared) if place in context.slots and context.slots[place].is_running]
    has_batch = plan.created_places or progress.among(Standing.BUSY, Standing.WATCHED)
    return late if has_batch else late[1:]


def _hand_over(plan: Plan, context: UpdateContext, progress: UpdateProgress, slot: Slot) -> str:
    """Stop a slot's outdated tasks if their successor is prepared (stop-first) or doesn't fit next to them.

    Returns a notice if the successor doesn't fit.
    """
    wanted = list(filter(plan.is_wanted, slot.active))
    outdated = list(filter(context.is_dirty, wanted))
    if len(outdated) in (0, len(wanted)):
        return ""
    new = next(task for task in reversed(wanted) if task not in outdated)
    stoppable = (task for task in outdated if not _keeps_member(plan, context, progress, task))
    if context.config.order != "start-first" and TaskState.READY <= new.status.state < TaskState.RUNNING:
        plan.stop(stoppable, "its successor is prepared")
        return ""
    leaving = _frees_capacity(context, new, outdated)
    if leaving is None:
        return ""
    no_room = f"as there is no room for both: {new.status.err}"
    if not _may_stop_first(context, new, leaving):
        return f"{task_label(new)} keeps its old task, {no_room}; make room, or use the order stop-first"
    if new.pull_node_id != leaving.node_id:
        # find out about a missing image before giving up a replica for it
        plan.add(PatchTask(id=new.id, pull_node_id=leaving.node_id), f"{task_label(new)}: pull its image")
    elif new.pulled:
        plan.stop(stoppable, "there is no room for its successor next to it")
        return f"{task_label(new)} stops its old task first, {no_room}"
    return ""


def _keeps_member(plan: Plan, context: UpdateContext, progress: UpdateProgress, task: Task) -> bool:
    """Whether an outdated member has to wait: for the majority, or until all new tasks have passed."""
    if plan.guard is None or task.status.state != TaskState.RUNNING:
        return False
    if not task.is_ready and plan.wait_until(task.status.applied_at_ns + BROKEN_AFTER_NS, context.now_ns):
        # the update may be the repair
        return False
    return plan.must_keep(task) or bool(progress.slots_with(Verdict.MONITORED))


def _frees_capacity(context: UpdateContext, new: Task, outdated: list[Task]) -> Task | None:
    """Return the old task whose address or node a new task could use, if it can't get one otherwise."""
    # room doesn't help a task that waits for another node to return
    useful = (old for old in outdated if new.awaited_node_id in ("", old.node_id))
    return next((old for old in useful if context.lookups.fits_instead(new, old)), None) if has_no_place(new) else None


def _may_stop_first(context: UpdateContext, new: Task, leaving: Task) -> bool:
    """Whether a task may give up its room for a successor that hasn't shown that it works.

    If the user has asked for start-first, that is only so for a rollback, which must end, or if no room would help.
    """
    if context.config.order != "start-first" or context.is_rollback or not updates_start_first(context.service.spec):
        return True
    on_node = sum(task.node_id == leaving.node_id for slot in context.slots.values() for task in slot.active)
    return new.status.state != TaskState.NEW and excludes_overlap(context.service.spec, on_node)


def _keep_one_task(plan: Plan, context: UpdateContext, slot: Slot) -> None:
    """Stop the other tasks of a slot once it is decided which one keeps it: the best of those that run."""
    if has_done_its_work(slot.latest, context.service) and not context.is_dirty(slot.latest):
        plan.stop(filter(context.is_dirty, slot.active), "its successor has done its work")
    wanted = list(filter(plan.is_wanted, slot.active))
    if len(wanted) < 2:
        return
    running = [task for task in wanted if task.status.state == TaskState.RUNNING]
    if not running:
        if context.rollout.phase == Phase.ROLLBACK_PAUSED and not context.is_dirty(wanted[-1]):
            # a node that returns can bring back a task of the bad release, for which the good one would wait forever
            plan.stop(filter(context.is_dirty, wanted), "it was rolled back before it ran")
        return
    best = max(reversed(running), key=lambda task: (task.is_ready, not context.is_dirty(task)))
    if context.rollout.phase not in HALTED and keeps_last_old_task(context, slot, best):
        return
    if context.is_dirty(best) and context.rollout.phase not in HALTED:
        # its successor may still come to work, but the tasks of superseded releases give up
        wanted = list(filter(context.is_dirty, wanted))
    staying = (best, *replacements(context, slot, best))
    plan.stop(
        (task for task in wanted if task not in staying and not is_incoming(task, slot)), "another task has its slot"
    )
