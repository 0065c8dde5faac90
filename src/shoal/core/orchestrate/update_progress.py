"""Measures the progress of a rolling update from the state of its slots.

Nothing is remembered between steps. A slot is waiting if its task has an outdated template; in progress while its new
task isn't running yet, or for less than the delay; and stuck if no new task has started in time. Every wait has a
limit, so that each update comes to an end.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cached_property

from shoal.core.members.primary import claims
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.phase import FINISHED_STATES, is_rollback, withholds
from shoal.core.orchestrate.slots import RevisionOf, Slot, SlotKey, has_no_place, is_dirty
from shoal.core.orchestrate.trial import has_failed, has_passed, has_succeeded, is_unheard
from shoal.core.services.defaults import update_config
from shoal.core.services.update_order import stop_duration_ns
from shoal.core.settings.service import PRIMARY, PROGRESS_DEADLINE
from shoal.core.tasks.reachability import is_down
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, Service, Task
from shoal.model.specs import UpdateConfig
from shoal.model.states import Promotion, TaskState

# after so many of its new tasks have failed, an update that tolerates this goes on to the next slot
MAX_CRASHES = 3

# whether the first task could use the node or address of the second if that were gone
FitsInstead = Callable[[Task, Task], bool]


def never_fits(_task: Task, _instead_of: Task) -> bool:
    """Return False, for callers that don't know the nodes' resources."""
    return False


class UpdateContext(Struct):
    """The input of one step of an update: the service, its slots, and lookups.

    `resting` slots are on paused or unreachable nodes and get no new tasks, but a replacement in progress there is
    finished, so that one task remains. `in_order`: the slots are updated one at a time, from the highest.
    """

    service: Service
    slots: Mapping[SlotKey, Slot]
    resting: Mapping[SlotKey, Slot]
    nodes: Mapping[str, Node]
    revision_of: RevisionOf
    now_ns: int
    fits_instead: FitsInstead
    config: UpdateConfig
    rollback: bool
    in_order: bool = False

    def is_dirty(self, task: Task) -> bool:
        """Whether a task is outdated."""
        return is_dirty(task, self.service, self.revision_of, self.nodes.get(task.node_id))

    def is_proof(self, task: Task) -> bool:
        """Whether a task is known to have outlived the monitoring period."""
        spec = self.service.spec
        return has_passed(task, spec, self.config.monitor, self.now_ns) and not is_unheard(task, self.nodes)

    @property
    def word(self) -> str:
        """The word used in messages."""
        return "rollback" if self.rollback else "update"


def make_update_context(
    service: Service,
    slots: Mapping[SlotKey, Slot],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    now_ns: int,
    fits_instead: FitsInstead,
    resting: Mapping[SlotKey, Slot] | None = None,
    in_order: bool = False,
) -> UpdateContext:
    """Return the context for a step, with the update's settings or, for a rollback, the rollback's."""
    rollback = is_rollback(service)
    config = update_config(service.spec, rollback)
    return UpdateContext(
        service=service,
        slots=slots,
        resting=resting or {},
        nodes=nodes,
        revision_of=revision_of,
        now_ns=now_ns,
        fits_instead=fits_instead,
        config=replace(config, parallelism=1) if in_order else config,
        rollback=rollback,
        in_order=in_order,
    )


def depends_on_progress(context: UpdateContext) -> bool:
    """Whether the next plan may depend on a task being prepared or starting.

    It doesn't if no update is in progress and each slot has at most one active task, which is up to date and has been
    told to run. Anything that changes this situation triggers a new plan itself.
    """
    status = context.service.update_status
    if status is not None and status.state not in FINISHED_STATES:
        return True
    return any(
        len(slot.active) > 1 or any(_is_unsettled(context, task) for task in slot.active)
        for slot in (*context.slots.values(), *context.resting.values())
    )


def _is_unsettled(context: UpdateContext, task: Task) -> bool:
    return task.withheld or task.desired_state < TaskState.RUNNING or context.is_dirty(task)


class UpdateProgress(Struct):
    """The progress of an update.

    `dirty`: slots that are not updated yet. `under_way`: number being updated now. `updated`: number already replaced.
    `waiting`: number of slots that need no update but aren't running (yet).
    `failed`: new tasks that ended too early. `stuck`: one task for each slot where none started in time.
    `lacking`: the last failed task of each updated slot in which nothing up to date keeps running, unless it is stuck.
    `is_first_batch_on_trial`: some of the first new tasks have neither outlived the monitoring period nor failed.
    `settled_at_ns`: when the last new task started, 0 if none did. `wake_at_ns`: when to measure again.
    """

    dirty: tuple[SlotKey, ...]
    under_way: int
    waiting: int
    updated: int
    failed: tuple[Task, ...]
    stuck: tuple[Task, ...]
    lacking: tuple[Task, ...]
    is_first_batch_on_trial: bool
    settled_at_ns: int
    wake_at_ns: int | None

    @property
    def total(self) -> int:
        """The number of slots to update, at least 1 so that one can divide by it."""
        return max(1, len(self.dirty) + self.updated)


class _Tally:
    """Counts the progress."""

    def __init__(self, context: UpdateContext) -> None:
        status = context.service.update_status
        self.context = context
        self.spec = context.service.spec
        self.started_at_ns = status.started_at_ns if status else context.now_ns
        self.dirty: list[SlotKey] = []
        self.under_way = self.waiting = self.settled_at_ns = 0
        self.failed: list[Task] = []
        self.stuck: list[Task] = []
        self.lacking: list[Task] = []
        self.wakes: list[int] = []
        # for each updated slot: the raft index at which its update began, and whether it is still on trial
        self.updated: list[tuple[int, bool]] = []
        self.has_any_passed = False

    def add(self, place: SlotKey, slot: Slot) -> None:
        context = self.context
        # while old tasks keep the traffic until the switch, only the new ones show the progress
        fresh = [task for task in slot.active if not context.is_dirty(task)] if withholds(context.service) else []
        active = fresh or slot.active
        ours = [task for task in slot.tasks if self._is_ours(task, slot)]
        early = [task for task in ours if has_failed(task, self.spec) and not context.is_proof(task)]
        self.failed.extend(early)
        self.has_any_passed = self.has_any_passed or any(map(context.is_proof, ours))
        current = [task for task in ours if task in slot.active and not has_succeeded(task, self.spec)]
        is_outdated = any(map(context.is_dirty, active or [slot.latest]))
        if current:
            is_on_trial = self._add_new(slot, ours, current[-1]) and not early
            self.updated.append((ours[0].meta.created_version, is_on_trial))
        elif ours and (not is_outdated or has_failed(ours[-1], self.spec) or has_succeeded(ours[-1], self.spec)):
            # its new task has ended and won't be restarted: this slot's update is over
            self.updated.append((ours[0].meta.created_version, False))
            self.lacking += [task for task in early if task is ours[-1]]
        elif is_outdated:
            self.dirty.append(place)
        elif active and not any(task.status.state == TaskState.RUNNING for task in active):
            # its task is up to date, but the update waits for it to run
            self.waiting += self._is_in_time(slot, active[-1])
        elif not active and not context.rollback and has_failed(slot.latest, self.spec):
            # it failed for good before the update was resumed
            self.lacking += [] if context.is_proof(slot.latest) else [slot.latest]

    def _is_ours(self, task: Task, slot: Slot) -> bool:
        """Whether the update has to watch a task: it created it, or found it up to date but still on trial.

        Scaling gives a service another revision while its update goes on, so the task's revision doesn't tell.
        """
        context, since_ns = self.context, self.started_at_ns
        if context.is_dirty(task):
            return False
        # an automatic rollback keeps the starting time of the update, and isn't to blame for what happened in that
        if task.meta.created_at_ns >= since_ns and (
            task.spec_version == context.service.spec_version or not context.rollback
        ):
            return True
        if not task.is_wanted and task.status.applied_at_ns <= since_ns:
            return False
        if context.rollback:
            return task.is_wanted and not task.running_since_ns and any(map(context.is_dirty, slot.active))
        return not has_passed(task, self.spec, context.config.monitor, since_ns)

    @cached_property
    def _has_living_proof(self) -> bool:
        """Whether a new task has passed and not ended. An early end looks like a late one if its report was delayed."""
        context = self.context
        tasks = (task for slot in context.slots.values() for task in slot.tasks if not task.status.state.is_terminal)
        return any(context.is_proof(task) and not context.is_dirty(task) for task in tasks)

    def _add_new(self, slot: Slot, ours: list[Task], task: Task) -> bool:
        """Count a slot that has a new task; return whether none has outlived the monitoring period, but still may."""
        config, now_ns = self.context.config, self.context.now_ns
        passed = next(filter(self.context.is_proof, ours), None) if self._has_living_proof else None
        # a task from before the update was resumed gets its trial, since its failures weren't tolerated
        is_retry = task.meta.created_at_ns > self.started_at_ns and not task.trying_since_ns
        if is_retry and task.failures_before >= MAX_CRASHES:
            if passed is None:
                self._add_crashing(ours, task)
            return False
        if self._awaits_majority(slot, task):
            # That has no deadline, and the repair of a broken member may overtake it.
            self.waiting += 1
            self.under_way += not any(map(self._needs_repair, self.context.slots.values()))
            return False
        if not task.is_ready:
            is_in_time = self._is_in_time(slot, task)
            self.under_way += is_in_time
            return is_in_time and passed is None
        since_ns = (passed or task).running_since_ns
        self.settled_at_ns = max(self.settled_at_ns, since_ns)
        if since_ns + config.delay > now_ns:
            self.under_way += 1
            self.wakes.append(since_ns + config.delay)
        if passed is None and is_unheard(task, self.context.nodes):
            # its node will report or be found down within seconds
            self.waiting += 1
        elif passed is None:
            self.wakes.append(since_ns + config.monitor)
        return passed is None

    def _awaits_majority(self, slot: Slot, successor: Task) -> bool:
        is_prepared = successor.status.state == TaskState.READY or (successor.pulled and has_no_place(successor))
        return is_prepared and slot.is_running and has_members(self.context.service)

    def _needs_repair(self, slot: Slot) -> bool:
        return all(self.context.is_dirty(task) and not task.is_ready for task in slot.active or [slot.latest])

    def await_lost_nodes(self) -> None:
        """Keep an update from completing if all its new tasks are on nodes that are down. It may be the cause."""
        context = self.context
        # a rollback returns to what the other nodes may have been running all along
        is_proven = context.rollback and any(slot.is_running for slot in context.slots.values())
        for place, slot in () if self.dirty or self.updated or is_proven else context.resting.items():
            ours = [task for task in slot.tasks if task.is_wanted and self._is_ours(task, slot)]
            if ours and is_down(context.nodes.get(str(place))):
                self.waiting += self._is_in_time(slot, ours[-1])

    def await_primary(self) -> None:
        """Keep an update from completing while the service's name leads nowhere."""
        tasks = [(slot, task) for slot in self.context.slots.values() for task in (*slot.active, *slot.stranded)]
        away = (task for slot in self.context.resting.values() for task in slot.stranded)
        is_over = not (self.dirty or self.under_way or self.stuck)
        if tasks and is_over and not any(map(claims, (*away, *(task for _, task in tasks)))):
            self.waiting += self._is_in_time(*max(tasks, key=lambda each: each[1].status.applied_at_ns))

    def _add_crashing(self, ours: list[Task], task: Task) -> None:
        """Count a slot whose tasks keep crashing. It holds up no other, and may recover until the deadline."""
        context = self.context
        due_at_ns = self.started_at_ns + PROGRESS_DEADLINE.of(context.service.spec.labels)
        if due_at_ns <= context.now_ns:
            self.lacking.append(next((each for each in reversed(ours) if has_failed(each, self.spec)), task))
            return
        self.waiting += 1
        self.wakes.append(due_at_ns)
        if task.status.state == TaskState.RUNNING and task.running_since_ns + context.config.monitor > context.now_ns:
            self.wakes.append(task.running_since_ns + context.config.monitor)

    def _is_in_time(self, slot: Slot, task: Task) -> bool:
        """Whether a task may still start in time; if not, it is recorded as stuck."""
        tried_since_ns = task.trying_since_ns or task.meta.created_at_ns
        if task.status.state == TaskState.RUNNING or task.running_since_ns:
            # it did start, and has only ended or been failing a check since then
            tried_since_ns = task.status.applied_at_ns
        since_ns = max(self.started_at_ns, tried_since_ns, self._vacated_at_ns(slot))
        if self.context.rollback and task.spec_version != self.context.service.spec_version:
            # an automatic rollback keeps the starting time of the update, whose deadline may have passed
            since_ns = max(since_ns, self.context.service.meta.updated_at_ns)
        due_at_ns = since_ns + PROGRESS_DEADLINE.of(self.context.service.spec.labels)
        if due_at_ns <= self.context.now_ns:
            self.stuck.append(task)
            return False
        self.wakes.append(due_at_ns)
        return True

    def _vacated_at_ns(self, slot: Slot) -> int:
        """Return when the outdated tasks of a slot stopped, or their grace period ends; 0 if there are none."""
        context = self.context
        ends_ns = [0]
        for other in slot.tasks:
            if other.is_wanted or not other.running_since_ns or not context.is_dirty(other):
                continue
            if other.status.state.is_terminal:
                ends_ns.append(other.status.applied_at_ns)
            else:
                # its last change was the request to stop
                ends_ns.append(other.meta.updated_at_ns + stop_duration_ns(context.revision_of(other).spec))
        return max(ends_ns)

    def is_first_batch_on_trial(self) -> bool:
        """Whether the first batch has yet to prove the release. Rollbacks and promoted canaries have done so before."""
        status = self.context.service.update_status
        if self.context.rollback or not self.updated or (status is not None and status.promotion == Promotion.GIVEN):
            return False
        if self.failed and not self.has_any_passed:
            # a first batch whose failures were tolerated has proved nothing, so the next one takes its place
            return any(is_on_trial for _, is_on_trial in self.updated)
        last_index = sorted(self.updated)[: self.context.config.parallelism or None][-1][0]
        return any(is_on_trial for index, is_on_trial in self.updated if index <= last_index)


def measure(context: UpdateContext) -> UpdateProgress:
    """Measure the progress of an update from the service's slots."""
    tally = _Tally(context)
    for place, slot in sorted(context.slots.items(), key=lambda item: str(item[0]).rjust(12, "0")):
        tally.add(place, slot)
    tally.await_lost_nodes()
    if context.in_order:
        # a broken slot comes first: stopping another beside it could cost a cluster its majority
        tally.dirty.sort(key=lambda place: (any(task.is_ready for task in context.slots[place].active), -int(place)))
    if PRIMARY.is_set(context.service.spec.labels):
        tally.dirty.sort(key=lambda place: any(map(claims, context.slots[place].active)))
        tally.await_primary()
    return UpdateProgress(
        dirty=tuple(tally.dirty),
        under_way=tally.under_way,
        waiting=tally.waiting,
        updated=len(tally.updated),
        failed=tuple(tally.failed),
        stuck=tuple(tally.stuck),
        lacking=tuple(tally.lacking),
        is_first_batch_on_trial=tally.is_first_batch_on_trial(),
        settled_at_ns=tally.settled_at_ns,
        wake_at_ns=min(tally.wakes, default=None),
    )
