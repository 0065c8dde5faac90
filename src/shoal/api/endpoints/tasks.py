"""`/tasks`, except for logs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from aiohttp import web

from shoal.api.filters import Filters, matches_prefix, matches_swarm_labels, parse_boolean, parse_filters
from shoal.api.requests import read_object, read_view
from shoal.api.responses import ENCODED_TASKS, json_response, list_response
from shoal.api.routing import Route
from shoal.api.views.task import TaskViews
from shoal.core.allocate.attachments import ATTACHMENT_RUNTIME
from shoal.core.dispatch.idle_tasks import reasons_for_no_traffic
from shoal.core.orchestrate.phase import is_under_way
from shoal.core.orchestrate.slots import is_dirty, is_node_gone
from shoal.core.tasks.reachability import all_as_reachable, as_reachable
from shoal.errors import InvalidArgument
from shoal.manager.lookup import find_node, find_service, find_task
from shoal.model.base import replace
from shoal.model.objects import Node, Service, Task
from shoal.model.states import TASK_STATE_BY_WORD, TaskState
from shoal.model.tokens import VIEW
from shoal.store.view import View

FILTERS = frozenset({"id", "name", "label", "service", "node", "desired-state", "runtime", "_up-to-date"})


async def list_tasks(request: web.Request) -> web.Response:
    """List tasks, sorted by id."""
    filters = parse_filters(request.query.get("filters"), FILTERS)
    desired = _desired_states(filters)
    current_only = parse_boolean(filters.get("_up-to-date", ()), "_up-to-date")
    view = await read_view(request)
    candidates = all_as_reachable(_candidates(view, filters), view)
    if current_only:
        candidates = list(_up_to_date(view, candidates))
    passing = [
        task for task in candidates if (not desired or task.desired_state in desired) and _passes(view, task, filters)
    ]
    passing.sort(key=lambda task: task.id)
    # a list of all tasks is spared that work
    is_about_services = "service" in filters or "label" in filters
    no_traffic = reasons_for_no_traffic(view, {task.service_id for task in passing} if is_about_services else ())
    views = TaskViews(view, no_traffic)
    views.prepare(passing)
    cache = request.app[ENCODED_TASKS]
    cache.forget_removed(lambda task_id: view.get(Task, task_id))
    return await list_response(
        cache.encode(task, views.of, task.desired_state, no_traffic.get(task.id), *views.network_versions(task))
        for task in passing
    )


def _desired_states(filters: Filters) -> frozenset[TaskState]:
    states: set[TaskState] = set()
    for word in filter(None, filters.get("desired-state", ())):
        if word.lower() not in TASK_STATE_BY_WORD:
            raise InvalidArgument(f"Invalid desired-state filter: '{word}'")
        states.add(TASK_STATE_BY_WORD[word.lower()])
    return frozenset(states)


def _candidates(view: View, filters: Filters) -> Iterable[Task]:
    """Return the tasks of the filtered services or nodes, using indexes. Raises NotFound for an unknown one."""
    service_ids = {find_service(view, reference).id for reference in filters.get("service", ())}
    node_ids = {find_node(view, reference).id for reference in filters.get("node", ())}
    if service_ids:
        tasks = [task for service_id in service_ids for task in view.tasks_of_service(service_id)]
        return [task for task in tasks if not node_ids or task.node_id in node_ids]
    if node_ids:
        return [task for node_id in node_ids for task in view.tasks_of_node(node_id)]
    return view.find(Task)


def _up_to_date(view: View, tasks: Iterable[Task]) -> Iterator[Task]:
    """Yield the tasks that match their service's current spec, by which clients follow an update.

    Docker's client takes their nodes for all nodes of a global service, and would report success between two batches.
    So tasks that the update has yet to replace are included, as no longer wanted. It would wait for ever for
    nodes that are down or drained, so their tasks are left out.
    """
    for task in tasks:
        service, node = view.get(Service, task.service_id), view.get(Node, task.node_id)
        if service is None or (service.spec.mode.global_ is not None and is_node_gone(node)):
            continue
        if not is_dirty(task, service, view.revision_of, node):
            yield task
        elif task.is_wanted and service.spec.mode.global_ is not None and is_under_way(service):
            yield replace(task, desired_state=TaskState.SHUTDOWN)


def _passes(view: View, task: Task, filters: Filters) -> bool:
    if not matches_prefix(task.id, filters.get("id", ())):
        return False
    runtimes = filters.get("runtime", ())
    if ((task.container and ATTACHMENT_RUNTIME) or "container") not in (runtimes or ("container",)):
        return False
    names, labels = filters.get("name", ()), filters.get("label", ())
    if not names and not labels:
        return True
    service = view.get(Service, task.service_id)
    if service is None:
        return False
    return matches_prefix(task_name(service, task), names) and matches_swarm_labels(service.spec.labels, labels)


def task_name(service: Service, task: Task) -> str:
    """Return a task's name: service, slot (for a global service: node id) and task id."""
    return f"{service.spec.name}.{task.slot or task.node_id}.{task.id}"


async def inspect(request: web.Request) -> web.Response:
    view, task = await read_object(request, find_task)
    return json_response(TaskViews(view).of(as_reachable(task, view.node(task.node_id))))


ROUTES = (
    Route("GET", "/tasks", list_tasks, VIEW),
    Route("GET", "/tasks/{id}", inspect, VIEW),
)
