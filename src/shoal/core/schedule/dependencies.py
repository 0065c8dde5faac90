"""Services whose tasks wait for other services, by the label `shoal.depends-on`. Pure.

For example, `web` waits for `migrate` to complete, and `migrate` for `db` to run. A deployment writes all three at
once, and the scheduler then gives them their nodes in that order.

A waiting task is PENDING and says what it waits for. Only first starts and updates wait: a running task continues if
a dependency stops, and one that ends is replaced. Rollbacks and further tasks of a release that has run must not be
held up by a dependency that is gone or broken.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile

from shoal.core.containers.health import DEFAULT_INTERVAL_NS, DEFAULT_RETRIES
from shoal.core.dispatch.ingress import awaits_health
from shoal.core.orchestrate.comparison import is_same_release
from shoal.core.orchestrate.phase import is_canary_phase, is_halted, is_rollback, is_under_way
from shoal.core.orchestrate.slots import Slot, group, has_run, is_dirty
from shoal.core.orchestrate.trial import has_succeeded
from shoal.core.placement.filters import takes_tasks
from shoal.core.services.data_sources import has_slots, runs_once, written_mounts
from shoal.core.services.defaults import is_asleep, is_replicated, replicas_of, restart_policy
from shoal.core.services.dependency_graph import all_dependencies
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.settings.service import DEPENDS_ON, PROGRESS_DEADLINE, READY
from shoal.core.settings.values import COMPLETED, RUNNING
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.status_causes import bad_page_of
from shoal.core.tasks.waits import (
    new_wait,
)
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import Struct
from shoal.model.containers.spec import HealthConfig
from shoal.model.objects import Service, Task
from shoal.model.states import TaskState
from shoal.model.status.waits import Wait, WaitKind

# how long a dependency may take to become healthy after its start period; see `health_wait`
MIN_HEALTH_WAIT_NS, MAX_HEALTH_WAIT_NS = 30 * SECOND_NS, 75 * SECOND_NS
# added while the dependency is between two tasks, when nothing could connect to it
RESTART_WAIT_NS = 30 * SECOND_NS
# for a database without a health check, which counts as running as soon as its process does
OPENING_DATA_NS = 10 * SECOND_NS


class HealthWait(Struct):
    """Why new tasks wait for a dependency to become healthy, and when they start anyway."""

    reason: Wait | None = None
    until_ns: int = 0


def what_is_waited_for(service: Service, view: SwarmView) -> Wait | None:
    """Return why a service's tasks can't start yet; None if they can. See also `health_wait`."""
    dependencies = DEPENDS_ON.parse(service.spec.labels)
    if not dependencies or is_rollback(service):
        return None
    is_established = _is_established(service, view)
    for dependency in dependencies:
        other = view.service_named(dependency.service)
        if is_established and not (dependency.condition == COMPLETED and _is_on_first_try(other, view)):
            continue
        if (other is None or _is_off(other)) and _is_restored_job(service, view):
            continue
        if other is None and _has_gone_back(service):
            # the way back creates no pruned migration again, since that would run it
            continue
        if other is None:
            return new_wait(WaitKind.MISSING_DEPENDENCY, dependency.service)
        if wait := _wait_for(service, other, dependency.condition, view):
            return wait
    # The services in between still have their old tasks, so their own conditions hold while a migration is pending.
    for other in _awaited_by_dependencies(service, view):
        if is_established and not _is_on_first_try(other, view):
            continue
        wait = _lack_of_completion(service, other, view)
        if wait is not None:
            return wait
    return None


def _wait_for(service: Service, other: Service, condition: str, view: SwarmView) -> Wait | None:
    """Return the wait for one dependency, or None if it meets the condition. One that sleeps counts as running."""
    if condition == COMPLETED or other.ran_elsewhere:
        return _lack_of_completion(service, other, view)
    if is_asleep(other):
        return None
    if condition == RUNNING:
        # the service that waits may be the one that mends a bad page
        if any(_runs(task, other, view) or bad_page_of(task) for task in _counted(service, other, view)):
            return None
        return new_wait(WaitKind.DEPENDENCY, other.spec.name, condition="to run")
    if _is_off(other) or any(map(_has_started, _counted(service, other, view))):
        return None
    return new_wait(WaitKind.DEPENDENCY, other.spec.name, condition="to start")


def health_wait(service: Service, view: SwarmView) -> HealthWait:
    """Return how long new tasks that can't afford to fail wait for dependencies that have only started.

    A migration needs a database that answers, and so does a site whose deployment restarts that database. But a set-up
    task may be what makes its database healthy, and the two look alike, so the wait has a limit.
    """
    if not DEPENDS_ON.is_set(service.spec.labels):
        return HealthWait()
    always_waits = _cannot_afford_failure(service) and not _is_established(service, view)
    # one failed task undoes the release of a service that Shoal has deployed
    is_on_trial = service.deployed is not None and is_under_way(service)
    if not always_waits and not is_on_trial:
        return HealthWait()
    # the task must still have time to start before its update gives up
    longest_ns = PROGRESS_DEADLINE.of(service.spec.labels) * 3 // 4
    waits = [HealthWait()]
    # indirect ones too: a migration may reach its database through a connection pool
    for _, dependency, other in all_dependencies(service, view):
        # a rollback waits only for what goes back with it
        shares_release = is_on_trial and (is_rollback(other) or not is_rollback(service))
        if dependency.condition == COMPLETED or not (always_waits or shares_release):
            continue
        ends_ns = {"to become healthy": _healthy_by_ns(other, view, longest_ns)}
        if shares_release:
            ends_ns["to open its data"] = _opened_by_ns(other, view, longest_ns)
        if service.deployed is not None and is_meant_to_end(service):
            ends_ns["to replace its old tasks"] = _replaced_by_ns(other, view, longest_ns)
        for condition, until_ns in ends_ns.items():
            reason = new_wait(WaitKind.DEPENDENCY, dependency.service, condition=f"{condition}, for a limited time")
            waits.append(HealthWait(reason=reason, until_ns=until_ns))
    return max(waits, key=lambda wait: wait.until_ns)


def _opened_by_ns(service: Service, view: SwarmView, longest_ns: int) -> int:
    """Return when a service with data that has just started should answer, if nothing shows that; otherwise 0."""
    container = service.spec.task_template.container_spec
    has_check = (container is not None and container.healthcheck is not None) or READY.is_set(service.spec.labels)
    is_server_with_data = bool(written_mounts(service.spec, "", 1)) and not is_meant_to_end(service)
    if has_check or not is_server_with_data:
        return 0
    tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted and task.running_since_ns]
    unwatched = [task for task in tasks if not task.awaited_ports and not _is_outdated(task, service, view)]
    since_ns = min((task.running_since_ns for task in unwatched), default=0)
    return since_ns and since_ns + min(OPENING_DATA_NS, longest_ns)


def _replaced_by_ns(service: Service, view: SwarmView, longest_ns: int) -> int:
    """Return until when a smoke test waits for an update that leaves old tasks serving; 0 if none does."""
    if service.update_status is None or not is_under_way(service) or is_canary_phase(service):
        return 0
    reachable = (task for task in view.tasks_of_service(service.id) if not is_down(view.node(task.node_id)))
    running = [task for task in reachable if task.status.state == TaskState.RUNNING]
    are_old = [_is_outdated(task, service, view) for task in running]
    # until a new task works, the shorter wait for its health applies
    return service.update_status.started_at_ns + longest_ns if any(are_old) and not all(are_old) else 0


def _cannot_afford_failure(service: Service) -> bool:
    """Whether a task that starts too early uses up its attempts, or may be a migration that would fail its update."""
    policy = restart_policy(service.spec.task_template)
    is_costly = bool(policy.max_attempts) or (policy.condition == "on-failure" and is_under_way(service))
    return runs_once(service.spec) or (is_costly and not is_rollback(service))


def _healthy_by_ns(service: Service, view: SwarmView, longest_ns: int) -> int:
    """Return when a service that is starting should be healthy; 0 if it is, or isn't starting."""
    tasks = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
    if service.update_status is not None and is_under_way(service):
        tasks = [task for task in tasks if not _is_outdated(task, service, view)]
        if not tasks:
            return service.update_status.started_at_ns + min(RESTART_WAIT_NS, longest_ns)
    if not tasks or any(_runs(task, service, view) for task in tasks):
        return 0
    container = service.spec.task_template.container_spec
    # managers don't know the health check of an image
    check = (container.healthcheck if container else None) or HealthConfig()
    checks_ns = (check.interval or DEFAULT_INTERVAL_NS) * (check.retries or DEFAULT_RETRIES)
    limit_ns = check.start_period + min(max(checks_ns, MIN_HEALTH_WAIT_NS), MAX_HEALTH_WAIT_NS)
    if not any(map(awaits_health, tasks)):
        limit_ns += RESTART_WAIT_NS
    started_at_ns = min(task.trying_since_ns or task.status.applied_at_ns for task in tasks)
    return started_at_ns + min(limit_ns, longest_ns)


def _is_established(service: Service, view: SwarmView) -> bool:
    """Whether the current release has run and has replaced all others, so that new tasks only add to it or move it."""
    if runs_once(service.spec) or is_under_way(service):
        return False
    tasks = view.tasks_of_service(service.id)
    latest = max(filter(has_run, tasks), key=lambda task: task.meta.created_at_ns, default=None)
    wanted = (task for task in tasks if task.is_wanted)
    return latest is not None and not any(_is_outdated(task, service, view) for task in (latest, *wanted))


def _is_on_first_try(service: Service | None, view: SwarmView) -> bool:
    """Whether a migration is being run, and hasn't failed so far."""
    if service is None or is_rollback(service):
        return False
    tasks = view.tasks_of_service(service.id)
    return any(
        task.is_wanted and TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING and not task.is_restart
        for task in tasks
    )


def _is_restored_job(service: Service, view: SwarmView) -> bool:
    """Whether a job has returned to an earlier revision. Jobs have no update status that would say so."""
    return service.job_status is not None and any(
        revision.spec_version < service.spec_version
        and revision.spec.labels == service.spec.labels
        and is_same_release(revision.spec, service.spec)
        for revision in view.revisions_of(service.id)
    )


def _awaited_by_dependencies(service: Service, view: SwarmView) -> Iterator[Service]:
    """Yield the services whose completion is awaited by those that a service depends on, directly or not."""
    for dependent, dependency, other in all_dependencies(service, view):
        if dependency.condition == COMPLETED and dependent is not service:
            yield other


def _counted(service: Service, other: Service, view: SwarmView) -> list[Task]:
    """Return the tasks of a dependency that can show that it has started or runs.

    An old task doesn't count if it is the dependency's only one and about to be replaced: a new task that found nobody
    would fail its update. A task that runs once gets no second try, so it never relies on an old task. And the earlier
    run of such a task says nothing about the one that is due.
    """
    is_changing = other.update_status is None or is_under_way(other)
    tasks = [task for task in view.tasks_of_service(other.id) if _is_of_run(task, other)]
    has_only_task = is_replicated(other.spec) and replicas_of(other.spec) == 1
    if runs_once(other.spec) or (is_changing and (has_only_task or runs_once(service.spec))):
        return [task for task in tasks if not _is_outdated(task, other, view)]
    return tasks


def _is_off(service: Service) -> bool:
    return is_replicated(service.spec) and not replicas_of(service.spec)


def _has_started(task: Task) -> bool:
    container = task.status.container
    return has_run(task) or (container is not None and bool(container.pid or container.exit_code))


def _runs(task: Task, service: Service, view: SwarmView) -> bool:
    is_up = task.is_ready and not task.status.is_provisional and not is_down(view.node(task.node_id))
    return is_up or has_succeeded(task, service)


def _lack_of_completion(service: Service, other: Service, view: SwarmView) -> Wait | None:
    """Return why `other` doesn't count as completed; None if it does."""
    other = other.as_running
    if other.ran_elsewhere or (other.is_withdrawn and _has_gone_back(service)):
        return None
    if _was_undone(service, other):
        return new_wait(WaitKind.UNDONE_DEPENDENCY, other.spec.name)
    tasks = (task for task in view.tasks_of_service(other.id) if _is_of_run(task, other))
    slots = group(tasks, by_node=not has_slots(other.spec))
    done = {place for place, slot in slots.items() if _is_done(slot, other, view)}
    if has_slots(other.spec):
        job = other.spec.mode.replicated_job
        needed_count = max(replicas_of(other.spec), 1) if job is None else job.total_completions or 0
        is_complete = len(done) >= needed_count
    else:
        # a global job isn't awaited on nodes that can't run it now
        nodes = (view.node(str(place)) for place in slots if place not in done)
        is_complete = bool(done) and not any(node is not None and takes_tasks(node) for node in nodes)
    if is_complete:
        return None
    return new_wait(WaitKind.DEPENDENCY, other.spec.name, condition="to complete")


def _has_gone_back(service: Service) -> bool:
    """Whether the undo or the rollback of its stack has left a service with the earlier release."""
    return service.withdrawn is not None and not service.is_withdrawn


def _was_undone(service: Service, other: Service) -> bool:
    """Whether the run that a service's release needs was rolled back. The earlier one is no substitute for it."""
    status, own = other.update_status, service.update_status
    if status is None or not is_rollback(other):
        return False
    is_pending = is_under_way(service) or is_halted(service)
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
