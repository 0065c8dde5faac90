"""Judges whether a task, and the release that it belongs to, has proved itself or has failed."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping

from shoal.core.orchestrate.comparison import is_same_release
from shoal.core.orchestrate.phase import FINISHED_STATES, awaits_promotion, is_rollback
from shoal.core.orchestrate.slots import RevisionOf, group, is_dirty
from shoal.core.services.defaults import is_job, is_replicated, restart_policy, update_config
from shoal.core.tasks.reachability import is_down
from shoal.model.objects import Node, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import Availability, NodeState, TaskState, UpdateState


def has_succeeded(task: Task, spec: ServiceSpec) -> bool:
    """Whether a task that is meant to run once has exited with 0."""
    if task.status.state != TaskState.COMPLETE:
        return False
    return is_job(spec) or restart_policy(spec.task_template).condition != "any"


def has_failed(task: Task, spec: ServiceSpec) -> bool:
    """Whether a task ended through its own fault, and not because it was done, was stopped or lost its node."""
    has_ended = task.status.state in (TaskState.FAILED, TaskState.REJECTED, TaskState.COMPLETE)
    return has_ended and not task.status.interrupted and not has_succeeded(task, spec)


def has_passed(task: Task, spec: ServiceSpec, monitor_ns: int, now_ns: int) -> bool:
    """Whether a task has succeeded, or had been running for the monitoring period by `now_ns`."""
    if has_succeeded(task, spec):
        return True
    if not task.running_since_ns:
        return False
    passes_at_ns = task.running_since_ns + monitor_ns
    return passes_at_ns <= now_ns and (not task.status.state.is_terminal or passes_at_ns < task.status.applied_at_ns)


def is_unheard(task: Task, nodes: Mapping[str, Node]) -> bool:
    """Whether a task may have crashed unseen: its node is down, or has yet to report, as after an election."""
    node = nodes.get(task.node_id)
    is_silent = node is not None and node.status.state in (NodeState.DOWN, NodeState.UNKNOWN)
    return is_silent and not task.status.state.is_terminal


def has_run(
    service: Service,
    previous: ServiceSpec,
    tasks: Collection[Task],
    nodes: Mapping[str, Node],
    revision_of: RevisionOf,
    now_ns: int,
) -> bool:
    """Whether a service's current spec has run, so that it may replace `previous` as the target of a rollback.

    The status of the update isn't enough to tell: a new spec has none for a moment, and a paused update may have
    recovered long ago.
    """
    spec, status = service.spec, service.update_status
    if is_same_release(previous, spec):
        return True
    if awaits_promotion(service):
        return False
    if status is not None and status.state == UpdateState.ROLLBACK_STARTED:
        # until a rollback fails, what it returns to deserves more trust than what it leaves
        return True
    present = list(present_tasks(service, tasks, nodes))
    is_finished = status is not None and status.state in FINISHED_STATES
    if not present:
        # nothing speaks against it, unless it was still on trial when it lost its tasks or their nodes
        return service.previous_spec is None and (is_finished or not any(task.is_wanted for task in tasks))
    if is_finished:
        return True
    if any(task.withheld or is_dirty(task, service, revision_of, nodes.get(task.node_id)) for task in present):
        return False
    if is_job(spec):
        return any(has_succeeded(task, spec) for task in present)
    is_monitored = not is_rollback(service) and (status is not None or service.previous_spec is not None)
    monitor_ns = update_config(spec, rollback=False).monitor if is_monitored else 0
    passed = [has_passed(task, spec, monitor_ns, now_ns) and not has_failed(task, spec) for task in present]
    if status is None:
        # tasks that wait for a node tell nothing, unlike those that they follow
        earlier = tasks if not is_monitored and not any(task.node_id for task in present) else ()
        sound = (task for task in earlier if task.running_since_ns and not has_failed(task, spec))
        return any(passed) or any(not is_dirty(task, service, revision_of, None) for task in sound)
    return all(passed) and not any(task.failures_before and is_unheard(task, nodes) for task in present)


def present_tasks(service: Service, tasks: Iterable[Task], nodes: Mapping[str, Node]) -> Iterator[Task]:
    """Yield the tasks that fill a service's slots, except where an update can't reach them."""
    by_node = not is_replicated(service.spec) and service.spec.mode.replicated_job is None
    for slot in group(tasks, by_node).values():
        for task in slot.active or [slot.latest]:
            node = nodes.get(task.node_id)
            is_left_alone = by_node and (node is None or node.spec.availability != Availability.ACTIVE)
            if not is_down(node) and not is_left_alone:
                yield task
