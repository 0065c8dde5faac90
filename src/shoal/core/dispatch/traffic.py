"""Which tasks get traffic, and which can be reached at all, while nodes are down, stalled or shutting down."""

from __future__ import annotations

from collections.abc import Container, Iterable

from shoal.core.cluster.shutdown import has_said_goodbye, shutdown_stage
from shoal.core.cluster.sick_nodes import stalled_node_ids
from shoal.core.dispatch.ingress import is_serving
from shoal.core.dispatch.one_release import with_one_release
from shoal.core.dispatch.open_ports import with_last_resorts, with_last_resorts_by_node
from shoal.core.members.primary import primary_of
from shoal.core.members.quorum import has_members
from shoal.core.paths.reports import nodes_that_still_reach
from shoal.core.services.stateful import has_no_data
from shoal.core.settings.service import INGRESS_POLICY, PRIMARY
from shoal.core.tasks.reachability import is_down
from shoal.core.tasks.silent_nodes import is_lost, is_silent
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Node, Service, Task
from shoal.model.states import HostState, ShutdownStage, TaskState


def tasks_for_traffic(
    view: SwarmView, service_id: str, *, is_internal: bool = False, kept_ids: Container[str] = ()
) -> list[Task]:
    """Return the tasks of a service as the network must see them. Connections to those that are left out are reset.

    A task whose node is away gets no new connections, unless it may still run and no other task could take them.

    Args:
        view: has the tasks and their nodes.
        service_id: of the service, which may have been removed.
        is_internal: for traffic between containers. The last requests on a host that shuts down may still need the
            database beside them, whereas requests from outside have to cease.
        kept_ids: tasks that must stop, but serve until those that depend on them have stopped.
    """
    tasks: list[Task] = []
    away: list[tuple[Task, Node]] = []
    service = view.service(service_id)
    is_quorum = service is not None and has_members(service)
    primary = primary_of(view, service_id)
    for task in _with_one_primary(view, service, primary) if service else view.tasks_of_service(service_id):
        node = view.node(task.node_id)
        if node is not None and _is_away(node):
            away.append((task, node))
        else:
            tasks.append(replace(task, desired_state=TaskState.RUNNING) if task.id in kept_ids else task)
    stays_on_node = not is_internal and service is not None and INGRESS_POLICY.of(service.spec.labels) == "local"
    tasks = with_last_resorts_by_node(view, tasks) if stays_on_node else with_last_resorts(view, tasks)
    if len(tasks) > 1 and (stalled := stalled_node_ids(view)):
        tasks = _avoiding(stalled, tasks)
    if len(tasks) > 1 and service is not None and not stays_on_node:
        tasks = with_one_release(view, service, tasks, is_internal=is_internal)
    has_others = bool(away) and any(map(is_serving, tasks))
    if away and not has_others:
        away = list(zip(with_last_resorts(view, (task for task, _ in away)), (node for _, node in away), strict=True))
    for task, node in away:
        reaching_ids = {other.id for other in nodes_that_still_reach(view, node)} if is_silent(node) else set()
        if _is_given_up(view, task, node, has_others=has_others, is_reached=bool(reaching_ids)):
            continue
        is_served_on_its_side = any(is_serving(other) and other.node_id in reaching_ids for other in tasks)
        if task.is_wanted and reaching_ids and not is_served_on_its_side:
            # Either side of the broken path may be the one that works, so each node chooses for itself.
            tasks.append(task)
            continue
        # the managers may have lost a node that its peers and clients still reach
        is_last_resort = not has_others and not has_said_goodbye(node)
        is_needed = is_quorum or task is primary or is_last_resort
        if is_needed or (node.status.host != HostState.LOST if is_down(node) else is_internal):
            # a withheld task keeps its host name
            tasks.append(replace(task, withheld=True) if has_others else task)
        else:
            tasks.append(replace(task, desired_state=TaskState.SHUTDOWN))
    return tasks


def surely_serves_outside(view: SwarmView, service: Service, node_ids: set[str]) -> bool:
    """Whether `tasks_for_traffic` is certain to have a serving task on another node. This stops at the first one."""
    if PRIMARY.is_set(service.spec.labels):
        return False
    excluded_ids = node_ids | stalled_node_ids(view)
    for task in filter(is_serving, view.tasks_of_service(service.id)):
        node = view.node(task.node_id)
        if node is not None and node.id not in excluded_ids and not _is_away(node):
            return True
    return False


def _is_away(node: Node) -> bool:
    return is_down(node) or shutdown_stage(node) >= ShutdownStage.DRAINING


def _avoiding(node_ids: set[str], tasks: list[Task]) -> list[Task]:
    """Withhold the tasks of these nodes if another task serves. They keep their connections."""
    if not any(is_serving(task) for task in tasks if task.node_id not in node_ids):
        return tasks
    return [replace(task, withheld=True) if task.node_id in node_ids else task for task in tasks]


def _with_one_primary(view: SwarmView, service: Service, primary: Task | None) -> Iterable[Task]:
    """Withhold all other tasks. Those from before the service had the check go on serving until there is a primary."""
    tasks = view.tasks_of_service(service.id)
    if not PRIMARY.is_set(service.spec.labels):
        return tasks
    return (
        task
        if task is primary or not (primary or PRIMARY.is_set(view.revision_of(task).spec.labels))
        else replace(task, withheld=True)
        for task in tasks
    )


def _is_given_up(view: SwarmView, task: Task, node: Node, *, has_others: bool, is_reached: bool) -> bool:
    """Whether a task's clients are better off connecting again than waiting for its node."""
    if shutdown_stage(node) == ShutdownStage.STOPPED:
        return True
    # A host without its daemon still sends its own clients to the task, which needs its peers to answer them.
    if not is_silent(node):
        return False
    # the attachment of a standalone container has no revision
    is_stateless = task.container is None and has_no_data(view.revision_of(task).spec)
    # A host that only the leader has lost still sends its visitors to a task behind a route or a published port.
    is_in_mesh = any(not attachment.driver for attachment in task.attachments)
    if is_stateless and is_in_mesh and is_reached:
        return False
    if not task.is_wanted:
        return True
    return has_others and is_stateless and is_lost(view, node)
