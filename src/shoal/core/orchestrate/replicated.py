"""Replicated services: a number of slots, each with one task that should be running.

A plan is made from scratch each time, from nothing but the store's content: first a failure of an update, which changes
the spec everything else depends on, then scaling, replacements and finally the next step of an update. Each part sees
through `Plan` what the parts before it have decided, so that a slot is never replaced twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from shoal.core.defaults import replicas_of
from shoal.core.orchestrate.blue_green import is_ahead
from shoal.core.orchestrate.moves import plan_guests
from shoal.core.orchestrate.plan import NewId, Plan
from shoal.core.orchestrate.restart import plan_orphans, plan_restart, plan_starts
from shoal.core.orchestrate.slots import RevisionOf, Slot, SlotKey, group, should_restart
from shoal.core.orchestrate.update import RollbackTarget, plan_failure, plan_update
from shoal.core.orchestrate.update_progress import FitsInstead, depends_on_progress, make_update_context, never_fits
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
) -> Plan:
    """Plan the tasks of a replicated service: scale it, replace ended tasks, update outdated ones.

    `previous`: the spec to roll a failing update back to. `fits_instead`: whether a task fits once another has left.
    `crowded_out`: the ids of tasks that their nodes have become too small for.
    """
    result = Plan()
    tasks = tuple(tasks)
    plan_orphans(result, tasks, nodes, now_ns)
    slots = group(tasks, by_node=False)
    filled = {place: slot for place, slot in slots.items() if _is_filled(slot, revision_of)}
    for place, slot in slots.items():
        if place not in filled:
            for task in slot.tasks:
                result.desire(task, TaskState.REMOVE, "its slot is no longer needed")
    wanted = replicas_of(service.spec)
    surplus = len(filled) - wanted
    if surplus > 0:
        for slot in _choose_surplus(filled, surplus):
            for task in slot.tasks:
                result.desire(task, TaskState.REMOVE, f"scaled down to {wanted}")
            del filled[slot.place]
    turn = make_update_context(service, filled, nodes, revision_of, now_ns, fits_instead)
    result.depends_on_progress = depends_on_progress(turn)
    if plan_failure(result, turn, previous):
        return result
    plan_guests(result, service, filled, nodes, revision_of)
    for slot in filled.values():
        for part in slot.by_traffic():
            plan_restart(result, service, part, nodes, revision_of, now_ns, new_id, crowded_out)
            plan_starts(result, service, part, nodes, revision_of, now_ns)
    if surplus < 0:
        free = (number for number in range(1, wanted + len(filled) + 1) if number not in filled)
        for _, number in zip(range(-surplus), free, strict=False):
            why = f"scaled up to {wanted}"
            result.create(service, new_id, now_ns, TaskState.RUNNING, why, slot=number, withheld=is_ahead(turn))
    plan_update(result, turn, new_id)
    return result


def _is_filled(slot: Slot, revision_of: RevisionOf) -> bool:
    """Whether a slot counts as filled: it has an active task, or its last one must not be replaced."""
    return bool(slot.active) or not should_restart(slot, slot.latest, revision_of(slot.latest).spec.task_template)


def _choose_surplus(filled: dict[SlotKey, Slot], count: int) -> list[Slot]:
    """Choose slots to remove: first those not running, then from the fullest nodes, highest numbers first."""
    remaining = Counter(task.node_id for slot in filled.values() for task in slot.active)
    stopped = sorted((s for s in filled.values() if not s.is_running), key=lambda s: -int(s.place))
    chosen = stopped[:count]
    running = sorted((s for s in filled.values() if s.is_running), key=lambda s: -int(s.place))
    for slot in chosen:
        remaining.subtract(task.node_id for task in slot.active)
    while len(chosen) < count:
        fullest = max(running, key=lambda s: (remaining[s.active[-1].node_id], int(s.place)))
        running.remove(fullest)
        remaining[fullest.active[-1].node_id] -= 1
        chosen.append(fullest)
    return chosen
