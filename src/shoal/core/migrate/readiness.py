"""Whether a service that has moved works in the other swarm."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from shoal.core.migrate.inventory import Member, is_running
from shoal.lib.json_types import ReadOnlyJson


def is_working(task: ReadOnlyJson) -> bool:
    """Whether a task runs, or has ended well."""
    return is_running(task) or task["Status"]["State"] == "complete"


def is_ready(member: Member, tasks: Sequence[ReadOnlyJson], stable_ids: Collection[str]) -> bool:
    """Whether as many tasks work as did before the move. `stable_ids`: the tasks that have worked for long enough."""
    running_count = sum(is_running(task) and task["ID"] in stable_ids for task in tasks)
    if running_count >= member.expected_count:
        return True
    if member.always_restarts:
        return False
    # A task that has ended well counts too, but it can't stand in for a later one, nor for that of another slot.
    current = _current_tasks(tasks)
    return len(current) >= member.expected_count and all(
        is_working(task) and task["ID"] in stable_ids for task in current
    )


def _current_tasks(tasks: Sequence[ReadOnlyJson]) -> list[ReadOnlyJson]:
    """Return each slot's latest task, unless the swarm has stopped it on purpose."""
    placed = [task for task in tasks if task.get("NodeID") and task["DesiredState"] != "remove"]
    oldest_first = sorted(placed, key=lambda task: task["CreatedAt"])
    latest = {task.get("Slot") or task["NodeID"]: task for task in oldest_first}
    return [task for task in latest.values() if task["Status"]["State"] != "shutdown"]
