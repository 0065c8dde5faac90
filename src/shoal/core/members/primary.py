"""Chooses the one task to which the name of a service with `shoal.primary` leads.

A task claims to be the primary while its check passes. The newest claim wins, because a primary that was cut off may
not know yet that another has been elected. This is routing and not fencing: only the program protects its data.
"""

from __future__ import annotations

from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.members import PRIMARIES, Primary
from shoal.model.objects import Service, Task

# a task that was displaced and still claims is believed again after the service has had no primary for this long
RECLAIM_NS = 10 * SECOND_NS


def claims(task: Task) -> bool:
    return task.is_wanted and task.is_ready and bool(task.status.primary_claim)


def primary_of(view: SwarmView, service_id: str) -> Task | None:
    if (chosen := PRIMARIES.get(view, service_id)) is None:
        return None
    return next(
        (task for task in view.tasks_of_service(service_id) if task.id == chosen.task_id and claims(task)), None
    )


def choose_primary(view: SwarmView, service: Service, now_ns: int) -> tuple[Primary, int | None]:
    """Return the new state, and when it may change by itself."""
    before = PRIMARIES.get(view, service.id) or Primary(since_ns=now_ns)
    tasks = view.tasks_of_service(service.id)
    reachable = [task for task in tasks if claims(task) and not is_down(view.node(task.node_id))]
    fresh = [task for task in reachable if before.seen.get(task.id) != task.status.primary_claim]
    # A primary whose node is down stays: if only its daemon has died, no other will be elected.
    chosen = max(fresh, key=lambda task: (task.meta.version, task.id), default=primary_of(view, service.id))
    wake_at_ns = None
    if chosen is None and len(reachable) == 1:
        due_ns = (now_ns if before.task_id else before.since_ns) + RECLAIM_NS
        chosen, wake_at_ns = (reachable[0], None) if due_ns <= now_ns else (None, due_ns)
    task_id = chosen.id if chosen is not None else ""
    seen = {task.id: before.seen[task.id] for task in tasks if task.is_wanted and task.id in before.seen}
    seen |= {task.id: task.status.primary_claim for task in fresh}
    if task_id == before.task_id:
        return replace(before, seen=seen), wake_at_ns
    return Primary(task_id=task_id, number=before.number + 1, since_ns=now_ns, seen=seen), wake_at_ns
