"""Says whether the orchestrator's plan for a service depends on other services or on a node."""

from __future__ import annotations

from shoal.core.schedule.dependencies import health_wait, what_is_waited_for
from shoal.core.services.dependency_graph import all_dependencies
from shoal.core.tasks.finishing import is_finishing
from shoal.model.objects import Service
from shoal.store.view import View


def awaits_dependency(view: View, service: Service, now_ns: int) -> bool:
    return bool(what_is_waited_for(service, view)) or health_wait(service, view).until_ns > now_ns


def awaits_finishing_job(view: View, service: Service) -> bool:
    tasks = (task for _, _, other in all_dependencies(service, view) for task in view.tasks_of_service(other.id))
    return any(map(is_finishing, tasks))


def awaits_other_services(view: View, service: Service, now_ns: int) -> bool:
    # a swarm without stacks never needs this code
    from shoal.core.deployments import verdict

    return verdict.awaits_other_services(view, service, now_ns)


def is_waiting(view: View, service_id: str, now_ns: int) -> bool:
    service = view.service(service_id)
    if service is None:
        return False
    tasks = view.tasks_of_service(service_id)
    return awaits_dependency(view, service, now_ns) or any(task.awaited_node_id for task in tasks)
