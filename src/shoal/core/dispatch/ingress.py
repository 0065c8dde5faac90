"""The desired state of the routing mesh: each published port with its tasks."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.allocate.plan import dynamic_ports_of, ingress_ports, requested_ingress_ports
from shoal.core.allocate.ports import with_numbers
from shoal.core.dispatch.traffic_reasons import Share, Traffic, serving_tasks
from shoal.core.members.primary import primary_of
from shoal.core.orchestrate.phase import is_canary_phase, phase_of
from shoal.core.routes.labels import routing_of
from shoal.core.services.port_addresses import addresses_of
from shoal.core.settings.service import BALANCING, INGRESS_POLICY
from shoal.core.view import SwarmView
from shoal.model.base import Struct, replace
from shoal.model.netstate import Backend, IngressPort
from shoal.model.objects import Node, Service, Task
from shoal.model.routes import HTTP_PORT, HTTPS_PORT
from shoal.model.specs import PortConfig, ServiceSpec
from shoal.model.states import Phase, TaskState

# by protocol and published number
_Ports = dict[tuple[str, int], PortConfig]


class Published(Struct):
    """One service in the routing mesh: its ports, and all of its tasks that have an address and a node.

    `retired_ports`: those that only the serving tasks of earlier revisions have.
    """

    retired_ports: tuple[IngressPort, ...] = ()
    ports: tuple[IngressPort, ...] = ()
    endpoints: tuple[Backend, ...] = ()


def is_placed(task: Task) -> bool:
    """Whether a task is on a node: from its assignment to its end."""
    return bool(task.node_id) and task.status.state <= TaskState.RUNNING


def reachable(decisions: Iterable[Traffic]) -> list[Traffic]:
    """Return the decisions about the tasks that the network must know, by id. Connections to any other are reset."""
    known = (each for each in decisions if is_placed(each.task) and each.share is not Share.IS_RESET)
    return sorted(known, key=lambda each: each.task.id)


def is_serving(task: Task) -> bool:
    """Whether a task is ready, should run, and isn't withheld by an update. `traffic.py` has the last word."""
    return task.is_ready and task.is_wanted and not task.withheld


def awaits_health(task: Task) -> bool:
    """Whether a task's container runs, but isn't healthy yet. Only then does a starting task have a process."""
    return (
        task.status.state == TaskState.STARTING and task.status.container is not None and task.status.container.pid > 0
    )


def mesh_address(task: Task) -> str:
    return next(
        (each.addresses[0].partition("/")[0] for each in task.attachments if not each.driver and each.addresses), ""
    )


def prefers_near(service: Service) -> bool:
    """Whether nodes may keep a service's traffic near. A canary must get its share, wherever it runs."""
    return not BALANCING.is_set(service.spec.labels) and not is_canary_phase(service)


def publish(
    service: Service | None,
    decisions: Iterable[Traffic],
    view: SwarmView,
    ingress_network_id: str,
) -> Published:
    """Return a service's part of the mesh. Ports are sorted by protocol and number, backends by task id.

    Args:
        service: None if it was removed; its last tasks may still be reachable.
        decisions: about the tasks of the service.
        view: has their nodes.
        ingress_network_id: the ingress network.
    """
    placed = reachable(decisions)
    backends = {task.id: _backend(task, view.node(task.node_id), ingress_network_id) for task, _ in placed}
    endpoints = tuple(backend for backend in backends.values() if backend is not None)
    if service is None:
        return Published(endpoints=endpoints)
    if (primary := primary_of(view, service.id)) is not None:
        endpoints = tuple(replace(each, is_displaced=each.task_id != primary.id) for each in endpoints)
    current = {_key(port): port for port in ingress_ports(service.endpoint.ports) if port.published_port}
    serving = [(task, backend) for task in serving_tasks(placed) if (backend := backends[task.id]) is not None]
    own = _ports_by_revision(view, service, [task for task, _ in serving])
    # a paused update may stay so for weeks, and must not keep a port open that somebody has closed
    examples = {task.spec_version: task for task, _ in serving}
    keeping = [own[version] for version, task in examples.items() if not _has_only_closed(view, service, task)]
    retired = {key: port for ports in keeping for key, port in ports.items() if key not in current}
    candidates = [(backend, own[task.spec_version]) for task, backend in serving]
    listening = [
        (backend, own[task.spec_version]) for task, backend in serving if _listens(task, own[task.spec_version])
    ]
    preferred = {"tcp": listening or candidates}

    def behind(port: PortConfig) -> list[tuple[Backend, _Ports]]:
        # a task whose port was replaced stays at the old number, so that it is never open at both
        found = preferred.get(port.protocol, candidates)
        return [(backend, ports) for backend, ports in found if _key(port) in ports or retired.keys().isdisjoint(ports)]

    return Published(
        ports=tuple(_ingress_port(service, service.spec, port, behind(port)) for _, port in sorted(current.items())),
        retired_ports=tuple(
            _ingress_port(
                service,
                _last_spec_with(view, service, retired[key]),
                retired[key],
                [each for each in candidates if key in each[1]],
            )
            for key in sorted(retired)
        ),
        endpoints=endpoints,
    )


def mesh_ports(services: Collection[Published], has_routes: bool) -> list[IngressPort]:
    """Return the ports of all services, sorted. A retired port gives way to whoever has asked for its number since."""
    for_gateway = {("tcp", HTTP_PORT), ("tcp", HTTPS_PORT)} if has_routes else set()
    ports = {_key(port): port for each in services for port in each.retired_ports if _key(port) not in for_gateway}
    ports |= {_key(port): port for each in services for port in each.ports}
    return [ports[key] for key in sorted(ports)]


def _has_only_closed(view: SwarmView, service: Service, task: Task) -> bool:
    """Whether an update has paused, and offers a task's clients no new port or route in the place of a removed one."""
    return phase_of(service) == Phase.PAUSED and _entrances(service.spec) <= _entrances(view.revision_of(task).spec)


def _entrances(spec: ServiceSpec) -> set[object]:
    routing = routing_of(spec.labels)
    return {*(spec.endpoint_spec.ports if spec.endpoint_spec else ()), *(routing.routes if routing else ())}


def _listens(task: Task, ports: _Ports) -> bool:
    """Whether a task has opened one of its published ports, or its node doesn't say."""
    listening = task.status.listening_ports
    return listening is None or any(port.target_port in listening for port in ports.values())


def _key(port: PortConfig | IngressPort) -> tuple[str, int]:
    return port.protocol, port.published_port


def _ports_by_revision(view: SwarmView, service: Service, tasks: list[Task]) -> dict[int, _Ports]:
    """Return the published ports of the tasks' revisions, by their versions."""
    found = {}
    for version, task in {task.spec_version: task for task in tasks}.items():
        ports = ingress_ports(service.endpoint.ports)
        if version != service.spec_version:
            requested = requested_ingress_ports(view.revision_of(task).spec)
            ports = with_numbers(requested, (*ports, *dynamic_ports_of((task,))))
        found[version] = {_key(port): port for port in ports if port.published_port}
    return found


def _last_spec_with(view: SwarmView, service: Service, port: PortConfig) -> ServiceSpec:
    """Return the newest spec that has a port. Its addresses may have been limited without replacing any task."""
    specs = (revision.spec for revision in reversed(view.revisions_of(service.id)))
    having = (spec for spec in specs if _key(port) in map(_key, with_numbers(requested_ingress_ports(spec), (port,))))
    return next(having, service.spec)


def _ingress_port(
    service: Service, spec: ServiceSpec, port: PortConfig, candidates: list[tuple[Backend, _Ports]]
) -> IngressPort:
    """Return a port with each task at the target port of its own revision. `spec` limits its addresses."""
    targets: dict[int, list[Backend]] = {}
    for backend, own in candidates:
        if _key(port) in own:
            targets.setdefault(own[_key(port)].target_port, []).append(backend)
        elif any((each.protocol, each.target_port) == (port.protocol, port.target_port) for each in own.values()):
            targets.setdefault(port.target_port, []).append(backend)
    # until a task has a new port, the old ones may well listen there
    targets = targets or {port.target_port: [backend for backend, _ in candidates]}
    commonest = max(targets, key=lambda target: len(targets[target]))
    backends = targets.pop(commonest)
    return IngressPort(
        protocol=port.protocol,
        published_port=port.published_port,
        target_port=commonest,
        service_id=service.id,
        backends=tuple(backends),
        other_backends=tuple(replace(each, target_port=target) for target in targets for each in targets[target]),
        affinity=BALANCING.of(service.spec.labels),
        prefers_near=prefers_near(service),
        policy=INGRESS_POLICY.of(service.spec.labels),
        host_addresses=addresses_of(spec, port),
    )


def _backend(task: Task, node: Node | None, ingress_network_id: str) -> Backend | None:
    for attachment in task.attachments:
        if attachment.network_id == ingress_network_id and attachment.addresses and node is not None:
            address = attachment.addresses[0].partition("/")[0]
            return Backend(task_id=task.id, address=address, node_number=node.number)
    return None
