"""Replaces tasks that ended or lost their node, and starts the replacements when it is time.

A replacement is created immediately with desired state READY, so that it can be prepared. It becomes RUNNING (COMPLETE
for a job) once its predecessor has stopped and the delay of the restart policy has passed. All of this is derived from
the store, so nothing is lost when the leader changes.

A task on a node that is down isn't stopped at once. It gets a stand-in, and stays if its node is back before that
runs. How long a stand-in waits for the node is the scheduler's decision.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from shoal.core.orchestrate import evacuation
from shoal.core.orchestrate.phase import is_halted, starts_beside
from shoal.core.orchestrate.plan import NewId, Plan, goal_of, task_label
from shoal.core.orchestrate.slot_release import version_for, version_to_restore
from shoal.core.orchestrate.slots import (
    RevisionOf,
    Slot,
    has_ended_by_itself,
    has_run,
    is_dirty,
    is_node_gone,
    must_leave,
    should_restart,
)
from shoal.core.orchestrate.update_context import UpdateContext
from shoal.core.services.defaults import restart_policy
from shoal.core.services.shared_storage import as_mounted, exclusive_shared_volumes
from shoal.core.services.stateful import is_sole_writer_elsewhere
from shoal.core.services.update_order import stop_duration_ns
from shoal.core.settings.service import BACKOFF, FAILOVER, waits_for_host
from shoal.core.tasks.reachability import is_down
from shoal.lib.units import SECOND_NS
from shoal.model.actions import PatchTask
from shoal.model.base import replace
from shoal.model.objects import Node, Service, Task
from shoal.model.states import TaskState

ORPHANED_MESSAGE = "Task belonged to a node that has been deleted"
NEVER_ASSIGNED_MESSAGE = "no longer needed before it got a node"
# enough for any limit that fits in a time value, and small enough to compute with
MAX_DOUBLINGS = 40
# A task that is still there this long after its grace period is stuck, and no longer holds up its successor on another
# node. Its own node keeps waiting for it, and so does a sole writer on shared storage.
STUCK_STOP_NS = 60 * SECOND_NS
# a task that fails sooner may have failed because of its node; this many such nodes are remembered
EARLY_FAILURE_NS = 300 * SECOND_NS
FAILED_NODES_KEPT = 8


class Restarts:
    """Plans the replacements and starts of one service, slot by slot.

    Args:
        crowded_out: the ids of tasks that their nodes have become too small for, or hand over in a shutdown.
        awaits_dependency: new tasks of the service wait for another service. A replacement doesn't, so it keeps the
            revision of the task before it.
        update: the state of the service's update; None for jobs, which have no rolling updates.
    """

    def __init__(
        self,
        plan: Plan,
        service: Service,
        nodes: Mapping[str, Node],
        revision_of: RevisionOf,
        now_ns: int,
        new_id: NewId,
        crowded_out: Collection[str] = (),
        awaits_dependency: bool = False,
        update: UpdateContext | None = None,
    ) -> None:
        self._plan = plan
        self._service = service
        self._nodes = nodes
        self._revision_of = revision_of
        self._now_ns = now_ns
        self._new_id = new_id
        self._crowded_out = crowded_out
        self._awaits_dependency = awaits_dependency
        self._update = update

    def plan(self, slot: Slot) -> None:
        """Replace a slot's tasks that have ended or lost their node, and start the replacements whose turn has come."""
        if self._restores(slot) or (not slot.stranded and len(slot.active) == 1 and self._is_settled(slot.active[0])):
            return
        self._settle_stand_ins(slot)
        self._replace_ended(slot)
        self._stand_in(slot)
        self._reschedule_after_lost_writer(slot)
        plan_starts(self._plan, self._service, slot, self._nodes, self._revision_of, self._now_ns)

    def _restores(self, slot: Slot) -> bool:
        """Give a slot its earlier release back if a failed update has left it with nothing that works."""
        version = version_to_restore(self._update, slot) if self._update is not None else None
        if version is None:
            return False
        self._plan.stop(slot.active, "its update has failed")
        self._add(slot, "the update has failed", spec_version=version, is_restart=True)
        return True

    def _is_settled(self, task: Task) -> bool:
        return task.desired_state != TaskState.READY and not self._must_end(task)

    def _must_end(self, task: Task) -> bool:
        is_due = task.id in self._crowded_out or _has_ended(task, self._nodes, self._revision_of)
        return is_due and not self._plan.must_keep(task)

    def _settle_stand_ins(self, slot: Slot) -> None:
        """Decide between a task whose node was down and those that followed it: whichever is there first stays."""
        wanted = [task for task in slot.tasks if task.is_wanted]
        for task in wanted if len(slot.tasks) > 1 else ():
            younger = slot.tasks[slot.tasks.index(task) + 1 :]
            # one that has taken over and gone stood in for another task, such as the old one of a blue-green update
            younger = [other for other in younger if other.is_wanted or not other.has_taken_over]
            stand_ins = [other for other in younger if other.stands_in_for]
            if not self._plan.is_wanted(task):
                continue
            if any(has_run(other) for other in (younger if task in slot.stranded else stand_ins)):
                self._plan.desire(task, TaskState.SHUTDOWN, "another task has taken its place")
                for other in filter(has_run, stand_ins):
                    self._plan.add(PatchTask(id=other.id, takes_over=True), f"{task_label(other)}: takes over")
            elif not must_leave(task, self._nodes.get(task.node_id), self._revision_of) and task.node_id:
                for other in stand_ins:
                    self._plan.desire(other, TaskState.REMOVE, "the node of the task before it is back")

    def _stand_in(self, slot: Slot) -> None:
        """Create a task for a stranded one, unless the slot has another, or the restart policy has given up."""
        lost = next((task for task in reversed(slot.stranded) if self._plan.is_wanted(task)), None)
        if lost is None or slot.active:
            return
        tried = [task for task in slot.tasks if task.stands_in_for == lost.id and has_ended_by_itself(task)]
        if all(self._should_restart(slot, task) for task in (lost, *tried[-1:])):
            self._create(slot, lost, "its node is down")

    def _reschedule_after_lost_writer(self, slot: Slot) -> None:
        """Replace a prepared task if the node of the writer before it has gone down since.

        That writer may never have heard that it must stop. Only the scheduler knows how long to wait for it, so the
        slot gets a task without a node.
        """
        for task in slot.active:
            is_prepared = task.desired_state == TaskState.READY and bool(task.node_id)
            if not is_prepared or not self._plan.is_wanted(task):
                continue
            if any(self._is_newly_lost_writer(other, task) for other in _older(task, slot)):
                why = "the task before it may still write, on a node that is down"
                self._plan.desire(task, TaskState.REMOVE, why)
                self._add(slot, why, spec_version=task.spec_version, is_restart=task.is_restart)

    def _is_newly_lost_writer(self, other: Task, successor: Task) -> bool:
        node = self._nodes.get(other.node_id)
        may_run = TaskState.ASSIGNED <= other.status.state <= TaskState.RUNNING
        if node is None or not is_down(node) or not may_run or node.id == successor.node_id:
            return False
        if node.meta.version < successor.meta.created_version:
            return False
        lost_spec = as_mounted(self._revision_of(other).spec, node.description.shared_volumes or ())
        next_spec = self._revision_of(successor).spec
        waits_for_lease = FAILOVER.of(lost_spec.labels) and FAILOVER.of(next_spec.labels)
        return is_sole_writer_elsewhere(lost_spec) and not waits_for_lease

    def _should_restart(self, slot: Slot, task: Task) -> bool:
        return should_restart(slot, task, self._revision_of(task).spec.task_template)

    def _replace_ended(self, slot: Slot) -> None:
        """Replace the active tasks that have ended or must leave their node, if the restart policy allows it.

        A task with a younger live task next to it isn't replaced, because that is its successor. Neither is a successor
        that failed while its update is paused, or that was part of a move: the task before it keeps the slot.
        """
        plan, is_replaced = self._plan, False
        active = [task for task in slot.active if plan.is_wanted(task)]
        for position, task in enumerate(active):
            if not self._must_end(task) or self._awaits_replacement(slot, task):
                continue
            start_at_ns = _start_time(task, self._service, slot, self._nodes, self._revision_of)
            if task.desired_state == TaskState.READY and task.status.state.is_terminal and start_at_ns > self._now_ns:
                # Rejected while being prepared: its own delay continues, otherwise a missing image would be retried in
                # a tight loop.
                plan.wake(start_at_ns)
                continue
            why = self._why_ended(task)
            plan.desire(task, TaskState.SHUTDOWN, why)
            stays_behind = is_halted(self._service) or bool(task.replaces)
            others = active if stays_behind else active[position + 1 :]
            live = [
                other for other in others if other is not task and not _has_ended(other, self._nodes, self._revision_of)
            ]
            held = [other for other in live if self._awaits_dependency and is_gated(other)]
            if self._should_restart(slot, task) and len(held) == len(live) and not is_replaced:
                is_replaced = True
                for other in held:
                    plan.desire(other, TaskState.REMOVE, "the task before it is restarted first")
                self._create(slot, task, why)

    def _awaits_replacement(self, slot: Slot, task: Task) -> bool:
        """Whether a task that must leave its node keeps running for now. Creates its replacement if it has none."""
        if self._update is None or not evacuation.is_evacuated(self._update, task):
            return False
        tried = evacuation.replacements(self._update, slot, task)
        coming = [other for other in tried if other in slot.active and self._plan.is_wanted(other)]
        if not coming:
            may_try = all(self._should_restart(slot, other) for other in (task, *tried[-1:]))
            if may_try:
                self._create(slot, task, "its predecessor must leave its node")
            return may_try
        due_at_ns = max(evacuation.deadline_ns(self._update, other) for other in coming)
        if due_at_ns <= self._now_ns or any(other.is_ready for other in coming):
            return False
        self._plan.wake(due_at_ns)
        return True

    def _version_after(self, slot: Slot, outdated: Task) -> int:
        update = self._update
        if self._awaits_dependency:
            return outdated.spec_version
        if update is None:
            return self._service.spec_version
        is_move = any(evacuation.is_evacuated(update, task) and update.is_dirty(task) for task in slot.active)
        return outdated.spec_version if is_move else version_for(update, slot.place, outdated)

    def _why_ended(self, task: Task) -> str:
        if task.status.state.is_terminal:
            return f"it has ended ({task.status.state.word})"
        if task.id in self._crowded_out:
            return "its node has become too small, or is shutting down"
        is_gone = is_node_gone(self._nodes.get(task.node_id))
        return "its node is gone" if is_gone else "its node no longer meets the requirements"

    def _create(self, slot: Slot, before: Task, why: str) -> None:
        service = self._service
        more = _lineage(before, service)
        if is_dirty(before, service, self._revision_of, self._nodes.get(before.node_id)):
            more["spec_version"] = self._version_after(slot, before)
            if more["spec_version"] != before.spec_version:
                # a new release isn't to blame for the failures of the old one
                more |= {"failures_before": 0, "trying_since_ns": 0}
        self._add(slot, why, **more)

    def _add(self, slot: Slot, why: str, **more: Any) -> None:
        lost = [task for task in slot.stranded if self._plan.is_wanted(task)]
        if lost:
            more["stands_in_for"] = lost[-1].id
        self._plan.create(
            self._service, self._new_id, self._now_ns, TaskState.READY, why, *slot.number_and_node, **more
        )
        self._plan.wake(self._now_ns)


def is_gated(task: Task) -> bool:
    """Whether a task still has to wait for the services that its own depends on."""
    return task.status.state < TaskState.ASSIGNED and not task.is_restart


def is_recovering(plan: Plan, slots: Iterable[Slot]) -> bool:
    """Whether a replacement is on its way. An update would stop it for a task that has to wait for a dependency."""
    return any(
        slot.place in plan.created_places or (not slot.is_running and any(not is_gated(task) for task in slot.active))
        for slot in slots
    )


def _lineage(task: Task, service: Service) -> dict[str, Any]:
    """Return the fields a replacement inherits from its predecessor.

    A task that ran longer than the longest restart delay was successful, so the count of failures starts over.
    """
    lineage: dict[str, Any] = {"withheld": task.withheld, "is_restart": not is_gated(task)}
    if not has_ended_by_itself(task):
        return lineage
    ran_ns = task.status.applied_at_ns - task.running_since_ns if task.running_since_ns else 0
    max_backoff_ns = BACKOFF.of(service.spec.labels)
    lineage["failures_before"] = 1 if max_backoff_ns and ran_ns > max_backoff_ns else task.failures_before + 1
    if ran_ns < EARLY_FAILURE_NS and task.status.state != TaskState.COMPLETE:
        lineage["failed_on"] = (*task.failed_on, task.node_id)[-FAILED_NODES_KEPT:]
    if not task.running_since_ns:
        lineage["trying_since_ns"] = task.trying_since_ns or task.meta.created_at_ns
    return lineage


def plan_orphans(plan: Plan, tasks: Iterable[Task], nodes: Mapping[str, Node], now_ns: int) -> None:
    """End the tasks that no node will report on, which frees their resources.

    Those of removed nodes are orphaned. Those that were told to stop before they got a node are shut down.
    """
    for task in tasks:
        state = task.status.state
        if task.node_id and task.node_id not in nodes and TaskState.ASSIGNED <= state <= TaskState.RUNNING:
            lost = replace(
                task.status, state=TaskState.ORPHANED, timestamp_ns=now_ns, message=ORPHANED_MESSAGE, cause=""
            )
            plan.add(PatchTask(id=task.id, status=lost), f"{task_label(task)}: orphaned, its node was removed")
        elif task.desired_state == TaskState.SHUTDOWN and state < TaskState.ASSIGNED:
            ended = replace(task.status, state=TaskState.SHUTDOWN, timestamp_ns=now_ns, message=NEVER_ASSIGNED_MESSAGE)
            plan.add(PatchTask(id=task.id, status=ended), f"{task_label(task)}: {NEVER_ASSIGNED_MESSAGE}")


def _has_ended(task: Task, nodes: Mapping[str, Node], revision_of: RevisionOf) -> bool:
    return task.status.state.is_terminal or must_leave(task, nodes.get(task.node_id), revision_of)


def plan_starts(
    plan: Plan, service: Service, slot: Slot, nodes: Mapping[str, Node], revision_of: RevisionOf, now_ns: int
) -> None:
    """Start replacements (desired READY → RUNNING) whose predecessors have stopped and whose delay has passed.

    A replacement whose predecessor wasn't told to stop waits: the update stops that one when the replacement is
    prepared.
    """
    for task in slot.active:
        if task.desired_state != TaskState.READY or task.status.state.is_terminal or not plan.is_wanted(task):
            continue
        if slot.stranded and task.status.state < TaskState.ASSIGNED:
            continue  # if the node returns and gets this task, it must not start next to the stranded one
        before = _older(task, slot)
        runs_on = any(other.is_wanted and not _has_ended(other, nodes, revision_of) for other in before)
        is_kept = plan.guard is not None and any(other.id in plan.guard.kept for other in before)
        if is_kept or (runs_on and not starts_beside(service)):
            continue
        elsewhere = (other for other in before if other.node_id != task.node_id)
        if any(_may_still_write(other, service, nodes, revision_of) for other in elsewhere):
            continue
        waits_until_ns = stop_deadline(plan, before, nodes, revision_of, now_ns)
        if waits_until_ns is not None:
            plan.wake(waits_until_ns)
            continue
        start_at_ns = _start_time(task, service, slot, nodes, revision_of)
        if start_at_ns <= now_ns:
            plan.desire(task, goal_of(service), "its turn has come")
        else:
            plan.wake(start_at_ns)


def _may_still_write(task: Task, service: Service, nodes: Mapping[str, Node], revision_of: RevisionOf) -> bool:
    """Whether a task is stopping on shared storage. It may be stuck because it has writes for a lost file server."""
    node = nodes.get(task.node_id)
    is_stopping = not task.is_wanted and task.status.state in (TaskState.STARTING, TaskState.RUNNING)
    if node is None or is_down(node) or not is_stopping:
        return False
    mounted = as_mounted(revision_of(task).spec, node.description.shared_volumes or ())
    return waits_for_host(service.spec.labels) and bool(exclusive_shared_volumes(mounted))


def stop_deadline(
    plan: Plan, before: list[Task], nodes: Mapping[str, Node], revision_of: RevisionOf, now_ns: int
) -> int | None:
    """Return until when to wait for older tasks to stop, or None if there is no need to wait."""
    deadlines = []
    for other in before:
        # tasks on a node that is down can't report that they stopped; those on a drained node can
        node = nodes.get(other.node_id)
        is_live = (
            node is not None and not is_down(node) and TaskState.ASSIGNED <= other.status.state <= TaskState.RUNNING
        )
        if is_live and not plan.is_wanted(other):
            # the last change of the older task was the request to stop, unless this plan makes it
            requested_at_ns = now_ns if other.is_wanted else other.meta.updated_at_ns
            deadlines.append(requested_at_ns + stop_duration_ns(revision_of(other).spec) + STUCK_STOP_NS)
    return max((deadline_ns for deadline_ns in deadlines if deadline_ns > now_ns), default=None)


def _older(task: Task, slot: Slot) -> list[Task]:
    return slot.tasks[: slot.tasks.index(task)]


def _start_time(task: Task, service: Service, slot: Slot, nodes: Mapping[str, Node], revision_of: RevisionOf) -> int:
    """Return the earliest start of a replacement: after a delay if there was a failure, otherwise immediately."""
    before = _older(task, slot)
    if not before:
        return 0
    last = before[-1]
    node = nodes.get(last.node_id)
    is_other = task.spec_version != last.spec_version and is_dirty(last, service, revision_of, node)
    if not has_ended_by_itself(last) or is_other or must_leave(last, node, revision_of):
        return 0
    # if it was rejected before its own start, it is replaced later than it ended, and the delay counts from then
    since_ns = max(last.status.applied_at_ns, task.meta.created_at_ns)
    return since_ns + _delay_ns(task, service, revision_of)


def _delay_ns(task: Task, service: Service, revision_of: RevisionOf) -> int:
    """Return the delay of a replacement. With back-off it doubles with each consecutive failure, up to a limit.

    Since a delay of 0 can't double, back-off treats it as one second.
    """
    delay_ns = restart_policy(revision_of(task).spec.task_template).delay_ns
    max_ns = BACKOFF.of(service.spec.labels)
    if not max_ns:
        return delay_ns
    doublings = min(max(task.failures_before - 1, 0), MAX_DOUBLINGS)
    first_ns = delay_ns or SECOND_NS
    return min(first_ns << doublings, max(max_ns, first_ns))
