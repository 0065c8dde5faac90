"""Says which deployment a stack's visitors get at each address, going by the tasks behind it. Pure.

An undo may leave a site with uploads on the new release, so the number of the current deployment says too little.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.deployments.history import services_of
from shoal.core.dispatch.open_ports import with_last_resorts
from shoal.core.dispatch.traffic_reasons import own_traffic, serving_tasks
from shoal.core.orchestrate.comparison import is_same_but_restarted
from shoal.core.orchestrate.ports.route_ports import routed_revisions
from shoal.core.routes.labels import routing_of
from shoal.core.services.defaults import is_asleep
from shoal.core.services.port_addresses import addresses_of
from shoal.core.tasks.listening import unopened_ports
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.deployments import StackDeployment
from shoal.model.objects import Service, Task
from shoal.model.routes import EXACT
from shoal.model.specs import ServiceSpec


class Site(Struct):
    """`deployments`: those that have brought the releases which answer; 0 if the history doesn't say."""

    address: str
    service: str
    deployments: tuple[int, ...]


def sites_of(view: SwarmView, stack: str, history: Sequence[StackDeployment]) -> list[Site]:
    """Return the routes of a stack as URLs, and then its published ports at a node that serves them."""
    routes: dict[str, Site] = {}
    ports: list[Site] = []
    for service in sorted(services_of(view, stack), key=lambda service: service.meta.created_version):
        name, tasks = service.spec.name, _answering_tasks(view, service)
        specs = [service.spec] if is_asleep(service) else [view.revision_of(task).spec for task in tasks]
        numbers = tuple(sorted({_deployment_of(spec, history) for spec in specs}))
        for address in _urls(service):
            # as at the gateways, the older of two services keeps a route while it answers
            if address not in routes or not routes[address].deployments:
                routes[address] = Site(address=address, service=name, deployments=numbers)
        ports += [Site(address=address, service=name, deployments=numbers) for address in _ports(view, service, tasks)]
    return [*sorted(routes.values(), key=_service_name), *sorted(ports, key=_service_name)]


def _service_name(site: Site) -> str:
    return site.service


def _answering_tasks(view: SwarmView, service: Service) -> list[Task]:
    revision_of = routed_revisions(view, service)
    answering = []
    for task in serving_tasks(with_last_resorts(view, map(own_traffic, view.tasks_of_service(service.id)))):
        if not is_down(view.node(task.node_id)) and not unopened_ports(task, revision_of(task).spec):
            answering.append(task)
    return answering


def _deployment_of(spec: ServiceSpec, history: Sequence[StackDeployment]) -> int:
    """Return the number of the last deployment that has changed a service to this release, or 0."""
    for deployment in reversed(history):
        change = deployment.changes.get(spec.name)
        if change is None or change.after is None or not is_same_but_restarted(spec, change.after):
            continue
        if change.before is None or not is_same_but_restarted(spec, change.before):
            return deployment.number
    return 0


def _urls(service: Service) -> list[str]:
    routing = routing_of(service.spec.labels)
    if routing is None:
        return []
    return [f"https://{address.host}{address.path.removesuffix(EXACT)}" for address in routing.routes]


def _ports(view: SwarmView, service: Service, tasks: Sequence[Task]) -> Iterator[str]:
    nodes = filter(None, (view.node(task.node_id) for task in tasks))
    of_nodes = sorted(node.status.address for node in nodes)
    for port in service.endpoint.ports:
        hosts = addresses_of(service.spec, port) or of_nodes
        if port.published_port and hosts:
            host = f"[{hosts[0]}]" if ":" in hosts[0] else hosts[0]
            yield f"{host}:{port.published_port}/{port.protocol}".removesuffix("/tcp")
