"""Global services: one active task on every node that meets the requirements."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from shoal.core.orchestrate.phase import rollout_of
from shoal.core.orchestrate.plan import NewId, Plan
from shoal.core.orchestrate.restart import Restarts, plan_orphans
from shoal.core.orchestrate.rollout import RolloutStep
from shoal.core.orchestrate.slot_release import fields_of_new_slots
from shoal.core.orchestrate.slots import RevisionOf, Slot, group, should_restart
from shoal.core.orchestrate.spares import set_apart
from shoal.core.orchestrate.update_context import (
    NO_LOOKUPS,
    Lookups,
    depends_on_progress,
    make_update_context,
)
from shoal.core.services import constraint
from shoal.core.services.constraint import Constraint
from shoal.model.base import replace
from shoal.model.objects import Node, Service, Task
from shoal.model.rollouts import SlotKey
from shoal.model.states import Availability, NodeState, TaskState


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
) -> Plan:
    """Plan the tasks of a global service: one per suitable node; paused nodes get no new ones.

    `crowded_out`, `awaits_dependency`: see `Restarts`.
    """
    result = Plan()
    tasks = tuple(tasks)
    plan_orphans(result, tasks, nodes, now_ns)
    tasks, spares = set_apart(tasks)
    placement = service.spec.task_template.placement
    constraints = constraint.parse(placement.constraints) if placement else ()
    slots = group(tasks, by_node=True)
    updatable, unavailable = _sort_slots(result, slots, nodes, constraints)
    rollout = rollout_of(service)
    context = replace(
        make_update_context(service, rollout, updatable, nodes, revision_of, now_ns, lookups),
        unavailable=unavailable,
        spares=spares,
    )
    result.depends_on_progress = depends_on_progress(context)
    step = RolloutStep(result, context)
    if step.fail():
        return result
    service, context = step.context.service, step.context
    restarts = Restarts(result, service, nodes, revision_of, now_ns, new_id, crowded_out, awaits_dependency, context)
    for slot in updatable.values():
        for part in slot.by_traffic():
            restarts.plan(part)
    empty = [node.id for node in nodes_to_fill(slots, nodes, constraints, revision_of)]
    for place, fields in fields_of_new_slots(
        context, [id_ for id_ in empty if id_ not in result.created_places]
    ).items():
        result.create(service, new_id, now_ns, TaskState.RUNNING, "a node needs one", node_id=str(place), **fields)
    step.go_on(new_id, awaits_dependency)
    return result


def _sort_slots(
    result: Plan, slots: Mapping[SlotKey, Slot], nodes: Mapping[str, Node], constraints: tuple[Constraint, ...]
) -> tuple[dict[SlotKey, Slot], dict[SlotKey, Slot]]:
    """Return the slots that may get new tasks and those that rest; end the tasks of all others."""
    updatable, unavailable = {}, {}
    for place, slot in slots.items():
        node = nodes.get(str(place))
        if node is None:
            for task in slot.tasks:
                result.desire(task, TaskState.REMOVE, "its node was removed")
        elif node.spec.availability == Availability.DRAIN:
            for task in slot.active:
                result.desire(task, TaskState.SHUTDOWN, "its node is drained")
        elif node.status.state == NodeState.DOWN:
            # It can't run elsewhere and may still be running there; when the node is back, its task is simply known
            # again.
            unavailable[place] = slot
        elif not constraint.matches_all(constraints, node):
            for task in slot.tasks:
                result.desire(task, TaskState.REMOVE, "its node no longer meets the requirements")
        elif node.spec.availability != Availability.PAUSE:
            updatable[place] = slot
        else:
            unavailable[place] = slot
    return updatable, unavailable


def nodes_to_fill(
    slots: Mapping[SlotKey, Slot],
    nodes: Mapping[str, Node],
    constraints: tuple[Constraint, ...],
    revision_of: RevisionOf,
) -> Iterator[Node]:
    """Yield the suitable nodes that accept tasks and may get a new one."""
    for node in nodes.values():
        fits = (
            node.status.state == NodeState.READY
            and node.spec.availability == Availability.ACTIVE
            and constraint.matches_all(constraints, node)
        )
        present = slots.get(node.id)
        if fits and (present is None or may_return(present, revision_of)):
            yield node


def may_return(slot: Slot, revision_of: RevisionOf) -> bool:
    """Whether a node without an active task gets one.

    Not if the last task ended for good on this node. If it was stopped by a drain, never reached the node, or couldn't
    be replaced at the time, the node gets a new task.
    """
    if slot.active:
        return False
    latest = slot.latest
    state = latest.status.state
    if state < TaskState.ASSIGNED or state in (TaskState.SHUTDOWN, TaskState.ORPHANED):
        return True
    return state.is_terminal and should_restart(slot, latest, revision_of(latest).spec.task_template)
