"""Services whose tasks wait for other services, by the label `shoal.depends-on`. Pure.

A waiting task is PENDING and says what it waits for. Only first starts and updates wait: a running task continues if
a dependency stops, and one that ends is replaced.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.core.extensions import DEPENDS_ON
from shoal.core.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.base import Struct
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState

RUNNING, COMPLETED = "running", "completed"
CONDITIONS = (RUNNING, COMPLETED)


class Dependency(Struct):
    """A service by name, and the condition: `running` (and healthy, with a health check) or `completed`."""

    service: str
    condition: str = RUNNING


def parse_dependencies(labels: Mapping[str, str]) -> tuple[Dependency, ...]:
    """Parse `db,migrate:completed`. Raises InvalidArgument."""
    found = []
    for word in filter(None, (part.strip() for part in labels.get(DEPENDS_ON, "").split(","))):
        name, _, condition = word.partition(":")
        condition = condition or RUNNING
        if not name or condition not in CONDITIONS:
            raise InvalidArgument(
                f'service label {DEPENDS_ON}: "{word}": use SERVICE or SERVICE:{" or SERVICE:".join(CONDITIONS)}'
            )
        found.append(Dependency(service=name, condition=condition))
    return tuple(found)


def what_is_waited_for(service: Service, view: SwarmView) -> str:
    """Return why a service's tasks can't start yet, empty if they can."""
    for dependency in parse_dependencies(service.spec.labels):
        other = view.service_named(dependency.service)
        if other is None:
            return f"waits for service {dependency.service}, which does not exist"
        tasks = [task for task in view.tasks_of_service(other.id) if _is_of_run(task, other)]
        if dependency.condition == RUNNING and not any(_runs(task, view) for task in tasks):
            return f"waits for service {dependency.service} to run"
        completed = sum(task.status.state == TaskState.COMPLETE for task in tasks)
        if dependency.condition == COMPLETED and completed < _completions(other):
            return f"waits for service {dependency.service} to complete"
    return ""


def _runs(task: Task, view: SwarmView) -> bool:
    return task.status.state == TaskState.RUNNING and not is_down(view.node(task.node_id))


def _is_of_run(task: Task, service: Service) -> bool:
    """Whether a task belongs to a job's current run. That is true of all tasks of other services."""
    return service.job_status is None or task.job_iteration == service.job_status.iteration


def _completions(service: Service) -> int:
    job = service.spec.mode.replicated_job
    return job.total_completions or 0 if job is not None else 1
