"""Rolling updates and rollbacks. Each step is derived from the store's content alone, so any leader can continue.

Differences from Docker: a new task is prepared (READY) before the one it replaces is stopped, so that a missing image
never costs a replica; if the two can never share a node, the old one is stopped first. A slot whose tasks don't
start in time counts as failed. The second batch waits until the first has outlived the monitoring period. An update is
complete only when enough tasks are running. A canary waits for promotion.
"""

from __future__ import annotations

from shoal.core.orchestrate import blue_green
from shoal.core.orchestrate.evacuation import replacements
from shoal.core.orchestrate.phase import (
    FINISHED_STATES,
    awaits_promotion,
    is_canary_phase,
    is_under_way,
    stands_still,
    withholds,
)
from shoal.core.orchestrate.plan import NewId, Plan
from shoal.core.orchestrate.rebalance import is_guest
from shoal.core.orchestrate.slots import Slot, has_no_place
from shoal.core.orchestrate.trial import has_failed, has_succeeded, is_unheard
from shoal.core.orchestrate.update_progress import MAX_CRASHES, UpdateContext, UpdateProgress, measure
from shoal.core.services.update_order import excludes_overlap
from shoal.core.settings.service import BLUE_GREEN, CANARY, PRIMARY, PROGRESS_DEADLINE, PROMOTE_AFTER
from shoal.core.tasks.listening import WAITING_MESSAGE
from shoal.core.tasks.reachability import TRAFFIC_REMOVAL_NS, is_down
from shoal.lib.units import SECOND_NS
from shoal.model.actions import PatchService, PatchTask, Replace
from shoal.model.base import Struct, replace
from shoal.model.objects import Task, UpdateStatus
from shoal.model.specs import ServiceSpec
from shoal.model.states import Promotion, TaskState, UpdateState

STARTED_MESSAGE = "update in progress"
# a member that is unready for longer than an election takes
BROKEN_AFTER_NS = 45 * SECOND_NS
PROMOTED_MESSAGE = "update in progress: the canary was promoted"


class RollbackTarget(Struct):
    """The spec that last ran, the number that its new revision would get, and what prevents the return, if anything."""

    spec: ServiceSpec
    spec_version: int
    obstacle: str = ""
    # about the backups, logins and allow lists that the return removes
    warnings: tuple[str, ...] = ()


def plan_failure(plan: Plan, context: UpdateContext, previous: RollbackTarget | None) -> bool:
    """Pause a failed update, or roll back to `previous` (None if there is none); return whether that was necessary.

    It is then the only action of the plan, since everything else depends on the resulting state.
    """
    status = context.service.update_status
    if status is None or status.state in FINISHED_STATES:
        return False
    if awaits_promotion(context.service):
        return _plan_canary_failure(plan, context, status, previous)
    if stands_still(context.service):
        return False
    progress = measure(context)
    if progress.wake_at_ns is not None and progress.wake_at_ns > context.now_ns:
        # a deadline passes even while the update's next step has to wait
        plan.wake(progress.wake_at_ns)
    bad = len({task.slot or task.node_id for task in (*progress.failed, *progress.stuck)})
    if (
        context.config.failure_action == "continue"
        or not bad
        or bad / progress.total <= context.config.max_failure_ratio
    ):
        return False
    reason = _reason(progress.failed[-1]) if progress.failed else _stuck_reason(context, progress.stuck[-1])
    _give_up(plan, context, status, previous, reason, progress.failed[-1].status.err if progress.failed else "")
    return True


def plan_hold(plan: Plan, context: UpdateContext) -> None:
    """Let an update wait for another service while tasks are being restarted, and pause it at its deadline."""
    service, status = context.service, context.service.update_status
    if status is None or not is_under_way(service):
        return
    restarting = (task for slot in context.slots.values() if not slot.is_running for task in slot.active)
    # tasks that keep failing don't put the deadline off
    times_ns = (task.meta.created_at_ns if task.failures_before < MAX_CRASHES else 0 for task in restarting)
    since_ns = min(times_ns, default=context.now_ns)
    due_at_ns = max(since_ns, service.meta.updated_at_ns) + PROGRESS_DEADLINE.of(context.service.spec.labels)
    if due_at_ns > context.now_ns:
        plan.wake(due_at_ns)
    else:
        _pause(plan, context, status, "because a service that it depends on isn't ready, and its own tasks don't run")


def plan_update(plan: Plan, context: UpdateContext, new_id: NewId) -> None:
    """Add the next step of an update to `plan`, if the service isn't up to date.

    Slots that become outdated after an update has finished, for example on a paused node, are updated without a new
    status.
    """
    service, status = context.service, context.service.update_status
    if status is not None and stands_still(service):
        if not withholds(service):
            _retire_outdated(plan, context)
            _stand_still(plan, context)
        elif not awaits_promotion(service):
            blue_green.give_up(plan, context)
        if status.promotion == Promotion.AWAITED:
            _promote_when_due(plan, context, status)
        return
    blue_green.tidy(plan, context)
    if not _is_at_rest(context):
        _step(plan, context, new_id)
    if not withholds(service):
        _retire_outdated(plan, context)


def _is_at_rest(context: UpdateContext) -> bool:
    """Whether no update is in progress or due, which is much cheaper to find out than its progress."""
    status = context.service.update_status
    if status is not None and status.state not in FINISHED_STATES:
        return False
    tasks = (task for slot in context.slots.values() for task in slot.active or [slot.latest])
    return not any(map(context.is_dirty, tasks)) and not blue_green.is_ahead(context)


def _step(plan: Plan, context: UpdateContext, new_id: NewId) -> None:
    service, status = context.service, context.service.update_status
    progress = measure(context)
    if status is None and (progress.dirty or blue_green.is_ahead(context)):
        status = started(context.now_ns)
        _write(plan, context, status, f"an update of {len(progress.dirty)} slots begins")
    capacity = _capacity(context, progress)
    goes_on = status is not None and status.state not in FINISHED_STATES
    # tasks that this plan creates, for new slots or lost nodes, don't show in the progress yet
    is_settled = progress.under_way + progress.waiting == 0 and not plan.created_places
    if progress.dirty and capacity:
        _update_slots(plan, context, progress, capacity, new_id)
    elif goes_on and status is not None and is_settled:
        _conclude(plan, context, status, progress)
    # tasks withheld from traffic replace nobody yet
    no_space = "" if withholds(service) else _hand_over(plan, context)
    if no_space and goes_on and status is not None:
        message = f"{context.word} in progress: {no_space}"
        if message != status.message:
            _write(plan, context, replace(status, message=message), no_space)
    if progress.wake_at_ns is not None and (goes_on or progress.dirty):
        plan.wake(progress.wake_at_ns)


def _write(plan: Plan, context: UpdateContext, status: UpdateStatus, why: str) -> None:
    service = context.service
    plan.add(PatchService(id=service.id, spec_version=service.spec_version, update_status=status), why)


def _capacity(context: UpdateContext, progress: UpdateProgress) -> int:
    """Return how many more slots may be updated now: limited by the parallelism, and at first by the canaries."""
    waiting, parallelism = len(progress.dirty), context.config.parallelism
    capacity = waiting if parallelism == 0 or withholds(context.service) else parallelism - progress.under_way
    if progress.is_first_batch_on_trial and not withholds(context.service):
        capacity = min(capacity, parallelism - progress.updated) if parallelism else capacity
    canary = CANARY.of(context.service.spec.labels)
    if canary is not None and not context.rollback and is_canary_phase(context.service):
        total = len(context.slots)
        capacity = min(capacity, canary.slots_of(total) - (total - waiting))
    return max(0, capacity)


def _update_slots(plan: Plan, context: UpdateContext, progress: UpdateProgress, capacity: int, new_id: NewId) -> None:
    # A task that has ended is replaced by the restart rule in the same plan, which also updates it.
    waiting = [place for place in progress.dirty if place not in plan.created_places]
    withheld = withholds(context.service)
    order = BLUE_GREEN if withheld else context.config.order or "stop-first"
    for place in waiting[:capacity]:
        slot = context.slots[place]
        outdated = [task for task in slot.active if context.is_dirty(task)]
        if any(_keeps_member(plan, context, task) for task in outdated):
            continue
        if len(outdated) == len(slot.active):  # otherwise an up-to-date task in the slot is taking over
            number = place if isinstance(place, int) else 0
            node_id = place if isinstance(place, str) else ""
            at_once = withheld or (order == "start-first" and slot.is_running)
            desired = TaskState.RUNNING if at_once else TaskState.READY
            plan.create(
                context.service, new_id, context.now_ns, desired, f"update, {order}", number, node_id, withheld=withheld
            )
        if not slot.is_running and not withheld:
            for task in outdated:
                plan.desire(task, TaskState.SHUTDOWN, "an update replaces it")


def _hand_over(plan: Plan, context: UpdateContext) -> str:
    """Stop outdated tasks whose successors are prepared (stop-first) or don't fit next to them.

    Returns a message about a slot where they didn't fit, empty if there is none.
    """
    notice = ""
    for slot in context.slots.values():
        wanted = [task for task in slot.active if plan.is_wanted(task)] if len(slot.active) > 1 else []
        outdated = [task for task in wanted if context.is_dirty(task)]
        successors = [task for task in wanted if task not in outdated]
        if not outdated or not successors:
            continue
        new, why = successors[-1], ""
        if context.config.order != "start-first" and TaskState.READY <= new.status.state < TaskState.RUNNING:
            why = "its successor is prepared"
        elif (leaving := _frees_capacity(context, new, outdated)) is not None:
            if not _may_stop_first(context, new, leaving):
                notice = f"{_place_text(slot)} keeps its old task, as there is no room for both: {new.status.err}"
                notice += "; make room, or use the order stop-first"
                continue
            if new.pull_node_id != leaving.node_id:
                # find out about a missing image before giving up a replica for it
                plan.add(PatchTask(id=new.id, pull_node_id=leaving.node_id), f"{_place_text(slot)}: pull its image")
            if new.pull_node_id != leaving.node_id or not new.pulled:
                continue
            why = "there is no room for its successor next to it"
            notice = f"{_place_text(slot)} stops its old task first, as there is no room for both: {new.status.err}"
        for task in outdated if why else ():
            if not _keeps_member(plan, context, task):
                plan.desire(task, TaskState.SHUTDOWN, why)
    return notice


def _keeps_member(plan: Plan, context: UpdateContext, task: Task) -> bool:
    """Whether an outdated member has to wait: for the majority, or until all new tasks have outlived the monitor."""
    if plan.guard is None or task.status.state != TaskState.RUNNING:
        return False
    if not task.is_ready:
        # the update may be the repair
        if (broken_at_ns := task.status.applied_at_ns + BROKEN_AFTER_NS) <= context.now_ns:
            return False
        plan.wake(broken_at_ns)
    new = (
        each for slot in context.slots.values() for each in slot.active if each.is_ready and not context.is_dirty(each)
    )
    proven_at_ns = max((each.running_since_ns + context.config.monitor for each in new), default=0)
    if proven_at_ns > context.now_ns:
        plan.wake(proven_at_ns)
    return plan.must_keep(task) or proven_at_ns > context.now_ns


def _frees_capacity(context: UpdateContext, new: Task, outdated: list[Task]) -> Task | None:
    """Return the old task whose address or node a new task could use, if it can't get one otherwise."""
    # room doesn't help a task that waits for another node to return
    useful = (old for old in outdated if new.awaited_node_id in ("", old.node_id))
    return next((old for old in useful if context.fits_instead(new, old)), None) if has_no_place(new) else None


def _may_stop_first(context: UpdateContext, new: Task, leaving: Task) -> bool:
    """Whether a task may give up its room for a successor that hasn't shown that it works.

    With start-first that is only so for a rollback, which must end, or if no amount of room would help.
    """
    if context.config.order != "start-first" or context.rollback:
        return True
    on_node = sum(task.node_id == leaving.node_id for slot in context.slots.values() for task in slot.active)
    return new.status.state != TaskState.NEW and excludes_overlap(context.service.spec, on_node)


def _place_text(slot: Slot) -> str:
    return f"slot {slot.place}" if isinstance(slot.place, int) else f"node {slot.place}"


def _retire_outdated(plan: Plan, context: UpdateContext) -> None:
    """Keep one task per slot: once the newest up-to-date task runs, the others are stopped (start-first).

    A resting slot gets no new tasks: of several running ones the newest stays, even if it is outdated.
    """
    for slot in (*context.slots.values(), *context.resting.values()):
        if slot.active and has_succeeded(slot.latest, context.service.spec) and not context.is_dirty(slot.latest):
            for task in filter(context.is_dirty, slot.active):
                plan.desire(task, TaskState.SHUTDOWN, "its successor has done its work")
        if len(slot.active) < 2:
            continue
        wanted = [task for task in slot.active if plan.is_wanted(task)]
        running = [task for task in wanted if task.status.state == TaskState.RUNNING]
        current = [task for task in running if not context.is_dirty(task)]
        if not current and slot.place in context.resting:
            current = wanted = running
        for task in wanted if current else ():
            if task not in (current[-1], *replacements(context, slot, current[-1])) and not is_guest(task, slot):
                plan.desire(task, TaskState.SHUTDOWN, "its successor runs")


def _stand_still(plan: Plan, context: UpdateContext) -> None:
    """Let a running outdated task keep its slot, and remove its replacement until the next update."""
    for slot in context.slots.values():
        wanted = [task for task in slot.active if plan.is_wanted(task)] if len(slot.active) > 1 else []
        running = [task for task in wanted if task.status.state == TaskState.RUNNING]
        for task in wanted if running else ():
            if task not in (running[-1], *replacements(context, slot, running[-1])):
                plan.desire(task, TaskState.SHUTDOWN, f"the {context.word} is paused")
        if context.rollback and wanted and not running and not context.is_dirty(wanted[-1]):
            # a node that returns can bring back a task of the bad release, for which the good one would wait forever
            for task in filter(context.is_dirty, wanted):
                plan.desire(task, TaskState.SHUTDOWN, "it was rolled back before it ran")


def _reason(task: Task) -> str:
    return f"due to failure or early termination of task {task.id}"


def _cause(context: UpdateContext, task: Task) -> str:
    """Return why a task doesn't run."""
    status = task.status
    if not status.err and is_down(context.nodes.get(task.node_id)):
        return "its node is down"
    if not status.err and status.message.startswith(WAITING_MESSAGE):
        return f"it {status.message}: let it listen on 0.0.0.0, or stop publishing the port, or add a health check"
    if task.is_ready and PRIMARY.is_set(context.service.spec.labels):
        return f"no task passes the check in {PRIMARY}"
    return status.err or f"it is {status.unready_because or status.state.word}"


def _stuck_reason(context: UpdateContext, task: Task) -> str:
    deadline = PROGRESS_DEADLINE.text(context.service.spec.labels)
    return f"because task {task.id} did not start within {deadline}: {_cause(context, task)}"


def _give_up(
    plan: Plan, context: UpdateContext, status: UpdateStatus, previous: RollbackTarget | None, reason: str, error: str
) -> None:
    """Pause, or go back to what last ran. A rollback that fails is only paused. `error`: that of the failed task."""
    service = context.service
    if context.config.failure_action != "rollback" or context.rollback or previous is None:
        _pause(plan, context, status, reason)
        return
    if previous.obstacle:
        _pause(plan, context, status, f"{reason}; it can't be rolled back: {previous.obstacle}")
        return
    going_back = UpdateStatus(
        state=UpdateState.ROLLBACK_STARTED,
        started_at_ns=status.started_at_ns,
        message=f"update rolled back {reason}",
        cause="; ".join((f"{reason}: {error}" if error else reason, *previous.warnings)),
    )
    restored = replace(
        service,
        spec=previous.spec,
        spec_version=previous.spec_version,
        previous_spec_version=0,
        previous_spec=None,
        scaled_replicas=None,
        update_status=going_back,
    )
    action = Replace(object=restored, expected_version=service.meta.version)
    plan.replace_all(action, f"the service is rolled back to its previous spec, {reason}")


def _pause(plan: Plan, context: UpdateContext, status: UpdateStatus, reason: str) -> None:
    paused = UpdateStatus(
        state=UpdateState.ROLLBACK_PAUSED if context.rollback else UpdateState.PAUSED,
        started_at_ns=status.started_at_ns,
        completed_at_ns=context.now_ns,
        message=f"{context.word} paused {reason}",
        cause=status.cause,
    )
    action = PatchService(id=context.service.id, spec_version=context.service.spec_version, update_status=paused)
    plan.replace_all(action, f"the {context.word} is paused {reason}")


def _conclude(plan: Plan, context: UpdateContext, status: UpdateStatus, progress: UpdateProgress) -> None:
    """Finish an update that has replaced every slot: it is complete, short of running tasks, or awaits promotion.

    Before that, the last new task is watched for the monitoring period, or for the delay if that is longer.
    """
    config, now_ns = context.config, context.now_ns
    if progress.updated:
        watched_ns = config.delay + SECOND_NS if config.delay >= config.monitor else config.monitor
        ends_at_ns = (progress.settled_at_ns or status.started_at_ns) + watched_ns
        if _may_old_release_answer(context):
            ends_at_ns = max(ends_at_ns, progress.settled_at_ns + TRAFFIC_REMOVAL_NS)
        if ends_at_ns > now_ns:
            plan.wake(ends_at_ns)
            return
    short = len(progress.lacking) + len(progress.stuck)
    if short > config.max_failure_ratio * progress.total:
        last = progress.stuck or progress.lacking
        cause = _cause(context, last[-1])
        _pause(
            plan, context, status, f"because {short} of {progress.total} slots run no new task; {last[-1].id}: {cause}"
        )
        return
    if progress.dirty or _is_whole_canary(context):
        _await_promotion(plan, context, status, len(progress.dirty))
        return
    done = UpdateStatus(
        state=UpdateState.ROLLBACK_COMPLETED if context.rollback else UpdateState.COMPLETED,
        started_at_ns=status.started_at_ns,
        completed_at_ns=now_ns,
        message=f"{context.word} completed",
        cause=status.cause,
    )
    if withholds(context.service):
        blue_green.switch(plan, context, done)
    else:
        _write(plan, context, done, "every slot is up to date")


def _may_old_release_answer(context: UpdateContext) -> bool:
    """Whether a replaced task still runs. It is stopped only once all nodes have taken it out of their traffic."""
    running = (task for slot in context.slots.values() for task in slot.tasks if task.status.state == TaskState.RUNNING)
    return not withholds(context.service) and any(task.attachments and context.is_dirty(task) for task in running)


def _is_whole_canary(context: UpdateContext) -> bool:
    return (
        CANARY.of(context.service.spec.labels) is not None and not context.rollback and is_canary_phase(context.service)
    )


def _await_promotion(plan: Plan, context: UpdateContext, status: UpdateStatus, left: int) -> None:
    name, total = context.service.spec.name, len(context.slots)
    where = "have new tasks that take no traffic yet" if withholds(context.service) else "are updated"
    awaiting = UpdateStatus(
        state=UpdateState.PAUSED,
        started_at_ns=status.started_at_ns,
        completed_at_ns=context.now_ns,
        message=f"awaiting promotion: {total - left} of {total} slots {where}; continue with `shoal service promote "
        f"{name}` or go back with `shoal service rollback {name}`",
        promotion=Promotion.AWAITED,
    )
    _write(plan, context, awaiting, "the canaries run")
    if PROMOTE_AFTER.of(context.service.spec.labels):
        plan.wake(context.now_ns + PROMOTE_AFTER.of(context.service.spec.labels))


def _plan_canary_failure(
    plan: Plan, context: UpdateContext, status: UpdateStatus, previous: RollbackTarget | None
) -> bool:
    """Handle a canary that fails while awaiting promotion: roll back, or cancel the automatic promotion."""
    service, since_ns = context.service, status.completed_at_ns
    failed = [
        task
        for slot in context.slots.values()
        for task in slot.tasks
        if has_failed(task, context.service.spec)
        and task.status.applied_at_ns > since_ns
        and not context.is_dirty(task)
    ]
    goes_back = context.config.failure_action == "rollback" and previous is not None
    if not failed or (status.promotion == Promotion.HELD and not goes_back):
        return False
    if goes_back:
        _give_up(plan, context, status, previous, _reason(failed[-1]), failed[-1].status.err)
        return True
    held = replace(
        status, promotion=Promotion.HELD, message=f"{status.message}; not promoted automatically {_reason(failed[-1])}"
    )
    action = PatchService(id=service.id, spec_version=service.spec_version, update_status=held)
    plan.replace_all(action, f"no automatic promotion {_reason(failed[-1])}")
    return True


def _promote_when_due(plan: Plan, context: UpdateContext, status: UpdateStatus) -> None:
    after_ns = PROMOTE_AFTER.of(context.service.spec.labels)
    if not after_ns:
        return
    due_at_ns = status.completed_at_ns + after_ns
    if due_at_ns > context.now_ns:
        plan.wake(due_at_ns)
        return
    canaries = (task for slot in context.slots.values() for task in slot.active if not context.is_dirty(task))
    if not any(is_unheard(task, context.nodes) for task in canaries):
        _write(plan, context, promoted(context.now_ns), "the canaries have run long enough without failure")


def started(now_ns: int) -> UpdateStatus:
    """Return the status of an update that begins, or is resumed."""
    return UpdateStatus(state=UpdateState.UPDATING, started_at_ns=now_ns, message=STARTED_MESSAGE)


def promoted(now_ns: int) -> UpdateStatus:
    """Return the status of an update whose canary was promoted. Earlier failures no longer count."""
    return UpdateStatus(
        state=UpdateState.UPDATING, started_at_ns=now_ns, message=PROMOTED_MESSAGE, promotion=Promotion.GIVEN
    )
