"""Services whose tasks wait for other services, by the label `shoal.depends-on`. Pure.

A waiting task is PENDING and says what it waits for. Only first starts and updates wait: a running task continues if
a dependency stops, and one that ends is replaced.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import takewhile

from shoal.core.data.sources import has_slots, runs_once
from shoal.core.orchestrate.phase import is_rollback, is_under_way, stands_still
from shoal.core.orchestrate.slots import Slot, group, has_run, is_dirty
from shoal.core.orchestrate.trial import has_succeeded
from shoal.core.schedule.filters import takes_tasks
from shoal.core.services.defaults import is_asleep, is_replicated, replicas_of
from shoal.core.services.extensions import DEPENDS_ON
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.base import Struct
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState

STARTED, RUNNING, COMPLETED = "started", "running", "completed"
CONDITIONS = (STARTED, RUNNING, COMPLETED)


class Dependency(Struct):
    """A service by name, and the condition: `started`, `running` (and healthy, with a health check) or `completed`."""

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
        if dependency.condition == COMPLETED or other.ran_elsewhere:
            lack = _lack_of_completion(service, other, view)
        elif is_asleep(other):
            lack = ""
        elif dependency.condition == RUNNING:
            lack = "" if any(_runs(task, other, view) for task in _counted(service, other, view)) else "to run"
        else:
            lack = "" if _is_off(other) or any(map(_has_started, _counted(service, other, view))) else "to start"
        if lack:
            return f"waits for service {dependency.service} {lack}"
    # The services in between still have their old tasks, so their own conditions hold while a migration is pending.
    for other in _awaited_by_dependencies(service, view) if not is_rollback(service) else ():
        if lack := _lack_of_completion(service, other, view):
            return f"waits for service {other.spec.name} {lack}"
    return ""


def _awaited_by_dependencies(service: Service, view: SwarmView) -> Iterator[Service]:
    """Yield the services whose completion is awaited by those that a service depends on, directly or not."""
    seen, unvisited = {service.spec.name}, [service]
    while unvisited:
        current = unvisited.pop()
        for dependency in parse_dependencies(current.spec.labels):
            other = view.service_named(dependency.service)
            if other is None or other.id == service.id:
                continue
            if dependency.condition == COMPLETED and current is not service:
                yield other
            if dependency.service not in seen:
                seen.add(dependency.service)
                unvisited.append(other)


def _counted(service: Service, other: Service, view: SwarmView) -> list[Task]:
    """Return the tasks of a dependency that can show that it has started or runs.

    A task that runs once gets no second try, so it must not meet a dependency that is about to be replaced. And the
    earlier run of such a task says nothing about the one that is due.
    """
    is_changing = other.update_status is None or is_under_way(other)
    tasks = [task for task in view.tasks_of_service(other.id) if _is_of_run(task, other)]
    if runs_once(other.spec) or (runs_once(service.spec) and is_changing):
        return [task for task in tasks if not _is_outdated(task, other, view)]
    return tasks


def _is_off(service: Service) -> bool:
    return is_replicated(service.spec) and not replicas_of(service.spec)


def _has_started(task: Task) -> bool:
    container = task.status.container
    return has_run(task) or (container is not None and bool(container.pid or container.exit_code))


def _runs(task: Task, service: Service, view: SwarmView) -> bool:
    is_up = task.status.state == TaskState.RUNNING and not is_down(view.node(task.node_id))
    return is_up or has_succeeded(task, service.spec)


def _lack_of_completion(service: Service, other: Service, view: SwarmView) -> str:
    """Return the end of the sentence that says why `other` doesn't count as completed; empty if it does."""
    if is_rollback(service) and other.job_status is None:
        # going back needs no migration, least of all the one that has failed
        return ""
    if other.ran_elsewhere:
        return ""
    if _was_undone(service, other):
        return "to complete: its update was rolled back; deploy it again"
    tasks = (task for task in view.tasks_of_service(other.id) if _is_of_run(task, other))
    slots = group(tasks, by_node=not has_slots(other.spec))
    done = {place for place, slot in slots.items() if _is_done(slot, other, view)}
    if has_slots(other.spec):
        job = other.spec.mode.replicated_job
        is_complete = len(done) >= (max(replicas_of(other.spec), 1) if job is None else job.total_completions or 0)
    else:
        nodes = (view.node(str(place)) for place in slots if place not in done)
        is_complete = bool(done) and not any(node is not None and takes_tasks(node) for node in nodes)
    return "" if is_complete else "to complete"


def _was_undone(service: Service, other: Service) -> bool:
    """Whether the run that a service's release needs was rolled back. The earlier one is no substitute for it."""
    status, own = other.update_status, service.update_status
    if status is None or not is_rollback(other):
        return False
    is_pending = is_under_way(service) or stands_still(service)
    return bool(status.cause) or (own is not None and is_pending and own.started_at_ns <= status.started_at_ns)


def _is_done(slot: Slot, service: Service, view: SwarmView) -> bool:
    """Whether a task has completed since the slot last had an outdated one."""
    recent = takewhile(lambda task: not _is_outdated(task, service, view), reversed(slot.tasks))
    return any(task.status.state == TaskState.COMPLETE for task in recent)


def _is_outdated(task: Task, service: Service, view: SwarmView) -> bool:
    return service.job_status is None and is_dirty(task, service, view.revision_of, view.node(task.node_id))


def _is_of_run(task: Task, service: Service) -> bool:
    """Whether a task belongs to a job's current run. That is true of all tasks of other services."""
    return service.job_status is None or task.job_iteration == service.job_status.iteration
