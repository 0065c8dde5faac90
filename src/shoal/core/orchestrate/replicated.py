"""Replicated services: a number of slots, each with one task that should be running.

A plan is made from scratch each time, from nothing but the store's content: first a failure of an update, which changes
the spec everything else depends on, then scaling, replacements and finally the next step of an update. Each part sees
through `Plan` what the parts before it have decided, so that a slot is never replaced twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from shoal.core.members.guard import MajorityGuard
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.containment import Containment
from shoal.core.orchestrate.plan import MAX_NEW_SLOTS, NewId, Plan
from shoal.core.orchestrate.rebalance import plan_guests
from shoal.core.orchestrate.restart import Restarts, is_recovering, plan_orphans, stop_deadline
from shoal.core.orchestrate.slots import RevisionOf, Slot, SlotKey, group, is_node_gone, should_restart
from shoal.core.orchestrate.steady import steady_slots
from shoal.core.orchestrate.update import RollbackTarget, plan_failure, plan_hold, plan_update
from shoal.core.orchestrate.update_progress import FitsInstead, depends_on_progress, make_update_context, never_fits
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.defaults import wanted_replicas
from shoal.core.tasks.reachability import is_down
from shoal.model.objects import Node, Service, Task
from shoal.model.states import TaskState


def plan(
    service: Service,
    tasks: Iterable[Task],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    now_ns: int,
    new_id: NewId,
    previous: RollbackTarget | None = None,
    fits_instead: FitsInstead = never_fits,
    crowded_out: Collection[str] = (),
    awaits_dependency: bool = False,
    in_order: bool = False,
    guard: MajorityGuard | None = None,
) -> Plan:
    """Plan the tasks of a replicated service: scale it, replace ended tasks, update outdated ones.

    `previous`: the spec to roll a failing update back to. `fits_instead`: whether a task fits once another has left.
    `crowded_out`, `awaits_dependency`: see `Restarts`. `in_order`: see `core/volumes/ordering.py`.
    """
    result = Plan(guard)
    tasks = tuple(tasks)
    steady = steady_slots(service, tasks, nodes, revision_of, crowded_out)
    tasks = tuple(task for task in tasks if task.slot not in steady)
    plan_orphans(result, tasks, nodes, now_ns)
    filled = _keep_filled(result, group(tasks, by_node=False, nodes=nodes), revision_of)
    wanted = wanted_replicas(service)
    surplus = len(steady) + len(filled) - wanted
    if surplus > 0:
        leaving = (_highest if in_order or keeps_data(service.spec) else _choose_surplus)(filled, surplus)
        for slot in _next_to_leave(result, leaving, tasks, nodes, revision_of, now_ns) if in_order else leaving:
            for task in slot.tasks:
                result.desire(task, TaskState.REMOVE, f"scaled down to {wanted}")
        for slot in leaving:
            del filled[slot.place]
    resting = {place: slot for place, slot in filled.items() if _waits_for_lost_node(slot, service, nodes)}
    # an update that can't run any of its tasks must not count as completed
    resting = resting if steady or len(resting) < len(filled) else {}
    updatable = {place: slot for place, slot in filled.items() if place not in resting}
    context = make_update_context(service, updatable, nodes, revision_of, now_ns, fits_instead, resting, in_order)
    result.depends_on_progress = depends_on_progress(context) or any(slot.stranded for slot in filled.values())
    if plan_failure(result, context, previous):
        return result
    plan_guests(result, service, filled, nodes, revision_of, now_ns)
    restarts = Restarts(result, service, nodes, revision_of, now_ns, new_id, crowded_out, awaits_dependency, context)
    for slot in filled.values():
        for part in slot.by_traffic():
            restarts.plan(part)
    if surplus < 0:
        fields = Containment(context).fields_of_new_slot()
        free = (number for number in range(1, wanted + 1) if number not in filled and number not in steady)
        for _, number in zip(range(min(-surplus, MAX_NEW_SLOTS)), free, strict=False):
            why = f"scaled up to {wanted}"
            result.create(service, new_id, now_ns, TaskState.RUNNING, why, slot=number, **fields)
    if awaits_dependency and is_recovering(result, updatable.values()):
        plan_hold(result, context)
    else:
        plan_update(result, context, new_id)
    return result


def _keep_filled(result: Plan, slots: Mapping[SlotKey, Slot], revision_of: RevisionOf) -> dict[SlotKey, Slot]:
    """Return the slots that are filled, and remove the tasks of the others."""
    filled = {place: slot for place, slot in slots.items() if _is_filled(slot, revision_of)}
    for place, slot in slots.items():
        if place not in filled:
            for task in slot.tasks:
                result.desire(task, TaskState.REMOVE, "its slot is no longer needed")
    return filled


def _next_to_leave(
    result: Plan,
    leaving: list[Slot],
    tasks: Iterable[Task],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    now_ns: int,
) -> list[Slot]:
    """Return the slots that don't run, and the highest that does once the one before it has stopped."""
    removed = [task for task in tasks if task.desired_state == TaskState.REMOVE]
    waits_until_ns = stop_deadline(result, removed, nodes, revision_of, now_ns)
    running = [slot for slot in leaving if any(task.status.state >= TaskState.STARTING for task in slot.active)]
    if waits_until_ns is not None:
        result.wake(waits_until_ns)
    may_go = waits_until_ns is None and not any(result.must_keep(task) for slot in running[:1] for task in slot.active)
    return [slot for slot in leaving if slot not in running] + running[: 1 if may_go else 0]


def _waits_for_lost_node(slot: Slot, service: Service, nodes: Mapping[str, Node]) -> bool:
    """Whether nothing can happen in a slot until a node that is down returns, or has been waited for long enough."""
    if not slot.active:
        return any(task.spec_version == service.spec_version for task in slot.stranded)
    if has_members(service):
        return all(task.awaited_node_id and is_node_gone(nodes.get(task.awaited_node_id)) for task in slot.active)
    return all(not task.node_id and is_down(nodes.get(task.awaited_node_id)) for task in slot.active)


def _is_filled(slot: Slot, revision_of: RevisionOf) -> bool:
    """Whether a slot counts as filled: it has a task that should run, or its last one must not be replaced."""
    spec = revision_of(slot.latest).spec.task_template
    return bool(slot.active or slot.stranded) or not should_restart(slot, slot.latest, spec)


def _highest(filled: dict[SlotKey, Slot], count: int) -> list[Slot]:
    """Choose slots with data to remove: from the highest number, so that scaling up again fills the same ones."""
    return sorted(filled.values(), key=lambda slot: -int(slot.place))[:count]


def _choose_surplus(filled: dict[SlotKey, Slot], count: int) -> list[Slot]:
    """Choose slots to remove: first those not running, then from the fullest nodes, highest numbers first."""
    remaining = Counter(task.node_id for slot in filled.values() for task in slot.active)
    stopped = sorted((s for s in filled.values() if not s.is_running), key=lambda s: -int(s.place))
    chosen = stopped[:count]
    running = sorted((s for s in filled.values() if s.is_running), key=lambda s: -int(s.place))
    for slot in chosen:
        remaining.subtract(task.node_id for task in slot.active)
    # a node's fullness when it is a slot's turn follows from the slots of that node which go before it
    fullness: dict[SlotKey, int] = {}
    for slot in running:
        fullness[slot.place] = remaining[slot.active[-1].node_id]
        remaining[slot.active[-1].node_id] -= 1
    running.sort(key=lambda s: -fullness[s.place])
    return chosen + running[: count - len(chosen)]
