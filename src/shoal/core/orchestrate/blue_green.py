"""Updates that switch all traffic to the new tasks at once (shoal.update.strategy=blue-green).

The old tasks (blue) stay as they are while the new ones (green) start next to them, withheld from load balancers and
DNS. When all new tasks are running, a single store action gives them the traffic and stops the old ones. Since that
happens at one index, all nodes receive it as one version of the network state. The tasks record which is which, so that
a new leader can continue.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.orchestrate.phase import PAUSED, withholds
from shoal.core.orchestrate.plan import NewId, Plan
from shoal.core.orchestrate.slots import Slot, age_key, suits
from shoal.core.orchestrate.update_context import UpdateContext
from shoal.model.actions import SwitchTraffic
from shoal.model.objects import Task
from shoal.model.rollouts import SlotKey
from shoal.model.states import TaskState


def is_ahead(context: UpdateContext) -> bool:
    """Whether a switch of traffic lies ahead: some tasks are outdated, or withheld."""
    tasks = (task for slot in context.all_slots for task in slot.active)
    return withholds(context.service) and any(task.withheld or context.is_dirty(task) for task in tasks)


def start(plan: Plan, context: UpdateContext, slots: Iterable[Slot], new_id: NewId) -> None:
    """Start a task without traffic in each of some slots."""
    why = "update, blue-green"
    for slot in sorted(slots, key=lambda slot: slot.place):
        plan.create(
            context.service, new_id, context.now_ns, TaskState.RUNNING, why, *slot.number_and_node, withheld=True
        )


def tidy(plan: Plan, context: UpdateContext) -> None:
    """Remove new tasks that are no longer needed, and release those that no longer wait for others.

    That happens if the spec has changed again, the tasks next to them are up to date after all, or the strategy has
    changed.
    """
    released = []
    for slot in context.all_slots:
        for task in _withheld(slot):
            is_current = any(not each.withheld and not context.is_dirty(each) for each in slot.active)
            if context.is_dirty(task) or is_current:
                plan.desire(task, TaskState.SHUTDOWN, "traffic does not go over to it any more")
            elif not withholds(context.service):
                released.append(task.id)
    if released:
        action = SwitchTraffic(
            service_id=context.service.id, spec_version=context.service.spec_version, released_task_ids=tuple(released)
        )
        plan.add(action, f"{len(released)} tasks receive traffic: the service is now updated slot by slot")


def remaining_version(context: UpdateContext, place: SlotKey) -> int | None:
    """Return the revision that keeps the traffic because a switch was given up, if a slot can run it."""
    if context.rollout.phase not in PAUSED or not withholds(context.service):
        return None
    tasks = (task for slot in context.all_slots for task in slot.active)
    old = next((task for task in tasks if not task.withheld and context.is_dirty(task)), None)
    if old is None or not suits(context.revision_of(old).spec, context.nodes.get(str(place))):
        return None
    return old.spec_version


def give_up(plan: Plan, context: UpdateContext, new_id: NewId) -> None:
    """Remove the new tasks of a failed update. The old release keeps the traffic, and gets the slots that lack it."""
    why = f"the {context.word} is paused"
    for slot in filter(_withheld, context.all_slots):
        is_free = slot.place in context.slots and slot.place not in plan.created_places
        if any(not task.withheld for task in slot.active):
            plan.stop(_withheld(slot), why)
        elif is_free and (version := remaining_version(context, slot.place)):
            plan.stop(_withheld(slot), why)
            number, node_id = slot.number_and_node
            plan.create(
                context.service, new_id, context.now_ns, TaskState.RUNNING, why, number, node_id, spec_version=version
            )


def switch(plan: Plan, context: UpdateContext) -> None:
    """Give all traffic to the new tasks and stop the old ones, in a single action."""
    tasks = sorted((task for slot in context.all_slots for task in slot.wanted), key=age_key)
    action = SwitchTraffic(
        service_id=context.service.id,
        spec_version=context.service.spec_version,
        released_task_ids=tuple(task.id for task in tasks if task.withheld),
        stopped_task_ids=tuple(task.id for task in filter(context.is_dirty, tasks)),
    )
    plan.add(action, f"all traffic is switched to {len(action.released_task_ids)} new tasks")
    plan.wake(context.now_ns)


def _withheld(slot: Slot) -> list[Task]:
    return [task for task in slot.wanted if task.withheld]
