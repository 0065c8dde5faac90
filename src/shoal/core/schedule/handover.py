"""Which tasks move to other nodes before their host shuts down.

Only stateless tasks that clients can reach do, and only if another node could run them. Those of a start-first service
move as in a drain. Those of a stop-first service move only if it would otherwise be left without any task.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.core.data.volumes.companions import Companions
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.placement import with_availability
from shoal.core.dispatch.ingress import is_serving
from shoal.core.placement.filters import first_failure, takes_tasks
from shoal.core.placement.nodes import survey
from shoal.core.placement.requests import request_for
from shoal.core.services.data_sources import runs_once
from shoal.core.services.defaults import is_replicated
from shoal.core.services.stateful import has_no_data
from shoal.core.services.update_order import updates_start_first
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.base import Struct, replace
from shoal.model.objects import Node, Service, Task
from shoal.model.states import Availability, ShutdownStage


class Handover(Struct):
    """For the plan of one service: the nodes that count as drained, by id, and the tasks to stop and replace."""

    drained: dict[str, Node] = {}
    evicted_ids: frozenset[str] = frozenset()


def plan_handover(view: SwarmView, service: Service, leaving: Iterable[Node], now_ns: int) -> Handover:
    """Return how a service leaves the nodes that are shutting down."""
    nodes = {node.id: node for node in leaving}
    wanted = [task for task in view.tasks_of_service(service.id) if task.is_wanted]
    tasks = [task for task in wanted if task.node_id in nodes and is_serving(task) and _is_reached(task)]
    if not tasks or not _can_move(view, service, tasks[0], now_ns):
        return Handover()
    if updates_start_first(service.spec):
        return Handover(drained={id_: with_availability(node, Availability.DRAIN) for id_, node in nodes.items()})
    if any(_stays(view, task) for task in wanted):
        return Handover()
    # the other half serves meanwhile
    half = sorted(tasks, key=lambda task: task.slot)[: max(1, len(tasks) // 2)]
    is_in_time = all(shutdown_stage(nodes[task.node_id]) == ShutdownStage.HANDING_OVER for task in half)
    if not is_in_time:
        return Handover()
    return Handover(evicted_ids=frozenset(task.id for task in half))


def awaited_services(view: SwarmView, tasks: Iterable[Task], now_ns: int) -> list[str]:
    """Return the names of the services that will soon serve elsewhere, but don't yet.

    `tasks`: those that a node had when it began to shut down. They count even if they have stopped since: without that
    node, there may be no leader to start their successors.
    """
    names = []
    for service_id in dict.fromkeys(task.service_id for task in tasks if _is_reached(task)):
        service = view.service(service_id)
        wanted = [other for other in view.tasks_of_service(service_id) if other.is_wanted]
        is_served = any(is_serving(other) and _stays(view, other) for other in wanted)
        if service is not None and wanted and not is_served and _can_move(view, service, wanted[0], now_ns):
            names.append(service.spec.name)
    return names


def _is_reached(task: Task) -> bool:
    return any(attachment.addresses for attachment in task.attachments)


def _stays(view: SwarmView, task: Task) -> bool:
    """Whether a task is on a node that stays up, or has none yet."""
    node = view.node(task.node_id)
    return not is_down(node) and not shutdown_stage(node)


def _can_move(view: SwarmView, service: Service, task: Task, now_ns: int) -> bool:
    """Whether nothing ties a service to its node, and another could run a task of it now."""
    spec = service.spec
    if (
        not (is_replicated(spec) and has_no_data(spec))
        or runs_once(spec)
        or Homes(view).of_reader(spec, service.id, task.slot)
        or Companions(view, Homes(view)).group_of(service)
    ):
        return False
    # without the service's own tasks, or a replacement would change the answer by taking the last room
    infos = survey(filter(takes_tasks, view.nodes()), view, now_ns, lambda other: other.service_id != service.id)
    request = request_for(task, replace(view.revision_of(task), spec=spec), service)
    return any(first_failure(request, info) is None for info in infos.values())
