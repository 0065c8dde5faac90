"""Replicated services: a number of slots, each with one task that should be running.

A plan is made from scratch each time, from nothing but the store's content: first a failure of an update, which changes
the spec everything else depends on, then scaling, replacements and finally the next step of an update. Each part sees
through `Plan` what the parts before it have decided, so that a slot is never replaced twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from itertools import islice

from shoal.core.members.guard import MajorityGuard
from shoal.core.members.quorum import has_members
from shoal.core.orchestrate.phase import rollout_of
from shoal.core.orchestrate.plan import MAX_NEW_SLOTS, NewId, Plan
from shoal.core.orchestrate.rebalance import plan_incoming_tasks
from shoal.core.orchestrate.restart import Restarts, plan_orphans, stop_deadline
from shoal.core.orchestrate.rollout import RolloutStep
from shoal.core.orchestrate.slot_release import fields_of_new_slots, release_ranks
from shoal.core.orchestrate.slots import RevisionOf, Slot, group, is_node_gone, should_restart
from shoal.core.orchestrate.spares import set_apart
from shoal.core.orchestrate.steady import steady_slots
from shoal.core.orchestrate.update_context import (
    NO_LOOKUPS,
    Lookups,
    UpdateContext,
    depends_on_progress,
    make_update_context,
)
from shoal.core.services.data_sources import keeps_data
from shoal.core.services.defaults import wanted_replicas
from shoal.core.settings.service import CANARY
from shoal.core.tasks.reachability import is_down
from shoal.model.base import replace
from shoal.model.objects import Node, Service, Task
from shoal.model.rollouts import SlotKey
from shoal.model.states import Phase, TaskState


def plan(
    service: Service,
    tasks: Iterable[Task],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    now_ns: int,
    new_id: NewId,
    lookups: Lookups = NO_LOOKUPS,
    crowded_out: Collection[str] = (),
    awaits_dependency: bool = False,
    in_order: bool = False,
    guard: MajorityGuard | None = None,
) -> Plan:
    """Plan the tasks of a replicated service: scale it, replace ended tasks, update outdated ones.

    `crowded_out`, `awaits_dependency`: see `Restarts`. `in_order`: see `core/data/volumes/ordering.py`.
    """
    result, tasks, wanted = Plan(guard), tuple(tasks), wanted_replicas(service)
    if not tasks and not wanted and service.update_status is None:
        return result
    steady = steady_slots(service, tasks, nodes, revision_of, crowded_out)
    tasks = tuple(task for task in tasks if task.slot not in steady)
    plan_orphans(result, tasks, nodes, now_ns)
    tasks, spares = set_apart(tasks)
    rollout = rollout_of(service)
    filled = _keep_filled(result, group(tasks, by_node=False, nodes=nodes), revision_of)
    surplus = len(steady) + len(filled) - wanted
    context = make_update_context(service, rollout, filled, nodes, revision_of, now_ns, lookups, in_order)
    if surplus > 0:
        filled = _scale_down(result, context, tasks, surplus)
    unavailable = {place: slot for place, slot in filled.items() if _waits_for_lost_node(slot, service, nodes)}
    # an update that can't run any of its tasks must not count as completed
    unavailable = unavailable if steady or len(unavailable) < len(filled) else {}
    updatable = {place: slot for place, slot in filled.items() if place not in unavailable}
    leaving = (task for place, slot in context.slots.items() if place not in filled for task in slot.active)
    context = replace(
        context,
        slots=updatable,
        unavailable=unavailable,
        spares=spares,
        leaving=tuple(filter(result.is_wanted, leaving)),
    )
    result.depends_on_progress = depends_on_progress(context) or any(slot.stranded for slot in filled.values())
    step = RolloutStep(result, context)
    if step.fail():
        return result
    # without canaries, the replicas that a release itself adds belong to its first batch
    is_with_release = rollout.phase == Phase.ACCEPTED and not CANARY.is_set(service.spec.labels)
    growth_context = context if is_with_release else step.context
    service, context = step.context.service, step.context
    plan_incoming_tasks(result, service, filled, nodes, revision_of, now_ns)
    restarts = Restarts(result, service, nodes, revision_of, now_ns, new_id, crowded_out, awaits_dependency, context)
    for slot in filled.values():
        for part in slot.by_traffic():
            restarts.plan(part)
    if surplus < 0:
        _scale_up(result, growth_context, {*filled, *steady}, -surplus, new_id)
    step.go_on(new_id, awaits_dependency)
    return result


def _scale_up(result: Plan, context: UpdateContext, taken: Collection[SlotKey], count: int, new_id: NewId) -> None:
    service, wanted = context.service, wanted_replicas(context.service)
    free = (number for number in range(1, wanted + 1) if number not in taken)
    for place, fields in fields_of_new_slots(context, list(islice(free, min(count, MAX_NEW_SLOTS)))).items():
        result.create(
            service, new_id, context.now_ns, TaskState.RUNNING, f"scaled up to {wanted}", int(place), **fields
        )


def _scale_down(result: Plan, context: UpdateContext, tasks: Iterable[Task], count: int) -> dict[SlotKey, Slot]:
    """Remove some slots, and return the others."""
    service, staying = context.service, dict(context.slots)
    has_data = context.in_order or keeps_data(service.spec)
    leaving = _highest(staying, count) if has_data else _choose_surplus(context, count)
    for slot in leaving:
        del staying[slot.place]
    if context.in_order:
        leaving = _next_to_leave(result, leaving, tasks, context.nodes, context.revision_of, context.now_ns)
    for slot in leaving:
        for task in slot.tasks:
            result.desire(task, TaskState.REMOVE, f"scaled down to {wanted_replicas(service)}")
    return staying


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


def _choose_surplus(context: UpdateContext, count: int) -> list[Slot]:
    """Choose slots to remove: first those that don't work, then by release, from the fullest nodes, and the highest."""
    ranks = release_ranks(context, len(context.slots) - count)
    cut_off_tasks = context.lookups.cut_off_tasks()

    def usefulness(slot: Slot) -> tuple[object, ...]:
        return slot.is_working, slot.is_running, ranks[slot.place], -cut_off_tasks.get(slot.latest.id, 0)

    slots = sorted(context.slots.values(), key=lambda slot: (usefulness(slot), -int(slot.place)))
    remaining = Counter(task.node_id for slot in slots for task in slot.active)
    # a node's fullness when it is a slot's turn follows from the slots of that node which go before it
    fullness: dict[SlotKey, int] = {}
    for slot in slots:
        fullness[slot.place] = remaining[slot.active[-1].node_id] if slot.is_running else 0
        remaining.subtract(task.node_id for task in slot.active)
    return sorted(slots, key=lambda slot: (usefulness(slot), -fullness[slot.place]))[:count]
