"""Updates that switch all traffic to the new tasks at once (shoal.update.strategy=blue-green).

The old tasks (blue) stay as they are while the new ones (green) start next to them, withheld from load balancers and
DNS. When all new tasks are running, a single store action gives them the traffic and stops the old ones. Since that
happens at one index, all nodes receive it as one version of the network state. The tasks record which is which, so that
a new leader can continue.
"""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.orchestrate.phase import withholds
from shoal.core.orchestrate.plan import Plan
from shoal.core.orchestrate.update_progress import UpdateContext
from shoal.model.actions import SwitchTraffic
from shoal.model.objects import Task, UpdateStatus
from shoal.model.states import TaskState


def is_ahead(context: UpdateContext) -> bool:
    """Whether a switch of traffic lies ahead: some tasks are outdated, or withheld."""
    return withholds(context.service) and any(task.withheld or context.is_dirty(task) for task in _active(context))


def tidy(plan: Plan, context: UpdateContext) -> None:
    """Remove new tasks that are no longer needed, and release those that no longer wait for others.

    That happens if the spec has changed again, the tasks next to them are up to date after all, or the strategy has
    changed.
    """
    is_withholding, released = withholds(context.service), []
    for slot in (*context.slots.values(), *context.resting.values()):
        is_current = any(not task.withheld and not context.is_dirty(task) for task in slot.active)
        for task in (*slot.active, *slot.stranded):
            if task.withheld and (context.is_dirty(task) or is_current):
                plan.desire(task, TaskState.SHUTDOWN, "traffic does not go over to it any more")
            elif task.withheld and not is_withholding:
                released.append(task.id)
    if released:
        action = SwitchTraffic(
            service_id=context.service.id, spec_version=context.service.spec_version, released_task_ids=tuple(released)
        )
        plan.add(action, f"{len(released)} tasks receive traffic: the service is now updated slot by slot")


def give_up(plan: Plan, context: UpdateContext) -> None:
    """Remove the new tasks of a failed update; the old ones keep the traffic."""
    for slot in (*context.slots.values(), *context.resting.values()):
        if any(not task.withheld for task in slot.active):
            for task in (*slot.active, *slot.stranded):
                if task.withheld:
                    plan.desire(task, TaskState.SHUTDOWN, f"the {context.word} is paused")


def switch(plan: Plan, context: UpdateContext, done: UpdateStatus) -> None:
    """Give all traffic to the new tasks, stop the old ones, and complete the update, in a single action."""
    stranded = (task for slot in context.slots.values() for task in slot.stranded)
    tasks = [task for task in (*_active(context), *stranded) if plan.is_wanted(task)]
    action = SwitchTraffic(
        service_id=context.service.id,
        spec_version=context.service.spec_version,
        released_task_ids=tuple(task.id for task in tasks if task.withheld),
        stopped_task_ids=tuple(task.id for task in tasks if not task.withheld and context.is_dirty(task)),
        update_status=done,
    )
    plan.add(action, f"all traffic is switched to {len(action.released_task_ids)} new tasks")


def _active(context: UpdateContext) -> Iterator[Task]:
    for slot in (*context.slots.values(), *context.resting.values()):
        yield from slot.active
