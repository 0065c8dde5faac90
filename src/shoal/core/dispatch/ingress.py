"""The desired state of the routing mesh: each published port with its tasks."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.allocate.plan import ingress_ports
from shoal.core.services.extensions import parse_extensions
from shoal.core.services.port_addresses import addresses_of
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.netstate import Backend, IngressPort
from shoal.model.objects import Node, Service, Task
from shoal.model.states import TaskState


class Published(Struct):
    """One service in the routing mesh: its ports, and all of its tasks that have an address and a node."""

    ports: tuple[IngressPort, ...] = ()
    endpoints: tuple[Backend, ...] = ()


def is_placed(task: Task) -> bool:
    """Whether a task is on a node: from its assignment to its end."""
    return bool(task.node_id) and task.status.state <= TaskState.RUNNING


def is_serving(task: Task) -> bool:
    """Whether a task receives traffic: it is running, should be, and isn't withheld by an update."""
    return task.status.state == TaskState.RUNNING and task.is_wanted and not task.withheld


def awaits_health(task: Task) -> bool:
    """Whether a task's container runs, but isn't healthy yet. Only then does a starting task have a process."""
    return (
        task.status.state == TaskState.STARTING and task.status.container is not None and task.status.container.pid > 0
    )


def publish(
    service: Service | None,
    tasks: Iterable[Task],
    view: SwarmView,
    ingress_network_id: str,
) -> Published:
    """Return a service's part of the mesh. Ports are sorted by protocol and number, backends by task id.

    Args:
        service: None if it was removed; its last tasks may still be reachable.
        tasks: tasks of the service.
        view: has their nodes.
        ingress_network_id: the ingress network.
    """
    placed = sorted((task for task in tasks if is_placed(task)), key=lambda task: task.id)
    backends = {task.id: _backend(task, view.node(task.node_id), ingress_network_id) for task in placed}
    endpoints = tuple(backend for backend in backends.values() if backend is not None)
    published = ingress_ports(service.endpoint.ports) if service is not None else ()
    if service is None or not published:
        return Published(endpoints=endpoints)
    serving = {task.id for task in placed if is_serving(task)}
    extensions = parse_extensions(service.spec.labels)
    ports = tuple(
        IngressPort(
            protocol=port.protocol,
            published_port=port.published_port,
            target_port=port.target_port,
            service_id=service.id,
            backends=tuple(endpoint for endpoint in endpoints if endpoint.task_id in serving),
            affinity=extensions.balancing,
            policy=extensions.ingress_policy,
            host_addresses=addresses_of(service.spec, port),
        )
        for port in published
        if port.published_port
    )
    return Published(
        ports=tuple(sorted(ports, key=lambda port: (port.protocol, port.published_port))), endpoints=endpoints
    )


def _backend(task: Task, node: Node | None, ingress_network_id: str) -> Backend | None:
    for attachment in task.attachments:
        if attachment.network_id == ingress_network_id and attachment.addresses and node is not None:
            address = attachment.addresses[0].partition("/")[0]
            return Backend(task_id=task.id, address=address, node_number=node.number)
    return None
