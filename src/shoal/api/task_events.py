"""Events of tasks, an extension of `GET /events`: sent only to clients that request the type `task`.

Docker has no such events, and a swarm has far more changes of tasks than of anything else, so they are not kept.
"""

from __future__ import annotations

from shoal.api.views.task import shown_texts
from shoal.model.events import Event
from shoal.model.objects import Task
from shoal.store.apply import Change
from shoal.store.feed import ChangeBatch

TASK = "task"
# sent if the client may have missed changes: it must read the tasks again
MISSED = "missed"


def task_events(batch: ChangeBatch, now_ns: int) -> list[Event]:
    """Return the events for changes of tasks. The attributes hold what clients need to show a task."""
    if batch.gap:
        return [Event(kind=TASK, action=MISSED, id="", attributes={}, at_ns=now_ns, index=0)]
    return [_task_event(change, now_ns) for change in batch.changes if change.kind == TASK]


def _task_event(change: Change, now_ns: int) -> Event:
    task = change.new
    if not isinstance(task, Task):
        return Event(kind=TASK, action="remove", id=change.id, attributes={}, at_ns=now_ns, index=0)
    status = task.status
    message, error = shown_texts(task)
    attributes = {
        "service": task.service_id,
        "node": task.node_id,
        "slot": str(task.slot),
        "state": status.state.word,
        "desiredstate": task.desired_state.word,
        "message": message,
        "error": error,
        "timestamp": str(status.timestamp_ns),
    }
    action = "create" if change.old is None else "update"
    return Event(kind=TASK, action=action, id=task.id, attributes=attributes, at_ns=now_ns, index=0)
