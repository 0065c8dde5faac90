"""Services that continue those of another swarm: with their ports, their slots on their nodes, their jobs done.

The other swarm may still run such a service. Its tasks then get as far as they can without touching its data. Creating
a container would create its volumes, so a task with volumes stays PENDING, and its node only pulls the image.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import count, islice

from shoal.core.allocate.ports import DYNAMIC_FIRST, DYNAMIC_LAST, complete
from shoal.core.data.volumes.records import given_records
from shoal.core.orchestrate.global_ import nodes_to_fill
from shoal.core.orchestrate.plan import MAX_NEW_SLOTS, NewId, new_task
from shoal.core.services import constraint
from shoal.core.services.data_sources import has_named_volumes
from shoal.core.services.defaults import is_replicated, replicas_of, wanted_replicas
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.actions import Action, Create
from shoal.model.base import replace
from shoal.model.migrate import Adoption, Preparation
from shoal.model.objects import Endpoint, Service, Task
from shoal.model.specs import PortConfig, ServiceSpec
from shoal.model.states import TaskState


def plan_adoption(view: SwarmView, new: Service, adoption: Adoption, new_id: NewId, now_ns: int) -> list[Action]:
    """Return the entry that creates a new service as it is elsewhere. Raises InvalidArgument."""
    slots = _checked_slots(view, new.spec, adoption)
    service = replace(new, endpoint=Endpoint(ports=_checked_ports(adoption)), awaits_start=adoption.await_start)
    if adoption.completed:
        if service.job_status is None:
            raise InvalidArgument("Completed: only a job can have completed: omit it")
        service = replace(service, job_status=replace(service.job_status, ran_elsewhere=True))
    places = list(slots.items())
    if service.awaits_start:
        places += islice(_other_places(view, service, slots), MAX_NEW_SLOTS)
    pulls_ahead = service.awaits_start and has_named_volumes(service.spec)
    tasks = (
        new_task(
            new_id(),
            now_ns,
            service_id=service.id,
            spec_version=service.spec_version,
            slot=slot,
            node_id=node_id,
            desired_state=TaskState.READY if service.awaits_start else TaskState.RUNNING,
            pull_node_id=node_id if pulls_ahead else "",
        )
        for slot, node_id in places
    )
    return [Create(object=service), *(Create(object=task) for task in tasks), *given_records(view, service, slots)]


def _checked_slots(view: SwarmView, spec: ServiceSpec, adoption: Adoption) -> dict[int, str]:
    slots = {each.slot: each.node_id for each in adoption.slots}
    if slots and not is_replicated(spec):
        raise InvalidArgument("Slots: only a replicated service has slots: omit them")
    if len(slots) < len(adoption.slots) or min(slots, default=1) < 1:
        raise InvalidArgument("Slots: give each another number, from 1 on")
    if slots and len(slots) > replicas_of(spec):
        raise InvalidArgument(f"Slots: there are {len(slots)} for {replicas_of(spec)} replicas: omit some")
    for node_id in slots.values():
        if view.node(node_id) is None:
            raise InvalidArgument(f'Slots: the swarm has no node "{node_id}": use an id from shoal node ls')
    return slots


def _checked_ports(adoption: Adoption) -> tuple[PortConfig, ...]:
    """Return the given ports whose numbers the spec leaves to the swarm. The allocator keeps those."""

    def key(port: PortConfig) -> tuple[str, str, int]:
        return port.name, port.protocol, port.target_port

    endpoint = adoption.spec.endpoint_spec
    requested = [port for port in map(complete, endpoint.ports if endpoint else ()) if port.publish_mode != "host"]
    fixed = {(port.protocol, port.published_port) for port in requested}
    unnumbered = {key(port) for port in requested if not port.published_port}
    kept = tuple(
        port
        for port in map(complete, adoption.ports)
        if port.publish_mode != "host" and key(port) in unnumbered and (port.protocol, port.published_port) not in fixed
    )
    for port in kept:
        if not DYNAMIC_FIRST <= port.published_port <= DYNAMIC_LAST:
            raise InvalidArgument(
                f"Ports: {port.published_port} isn't from {DYNAMIC_FIRST} to {DYNAMIC_LAST}: write it into the spec"
            )
    return kept


def _other_places(view: SwarmView, service: Service, slots: dict[int, str]) -> Iterator[tuple[int, str]]:
    """Yield the slots and nodes that the orchestrator would fill besides the given ones."""
    if is_replicated(service.spec):
        free = ((slot, "") for slot in count(1) if slot not in slots)
        yield from islice(free, max(wanted_replicas(service) - len(slots), 0))
    elif service.job_status is None:
        placement = service.spec.task_template.placement
        constraints = constraint.parse(placement.constraints) if placement else ()
        nodes = {node.id: node for node in view.nodes()}
        yield from ((0, node.id) for node in nodes_to_fill({}, nodes, constraints, view.revision_of))


def preparation_of(tasks: Iterable[Task]) -> Preparation:
    """Count the tasks of a service. One that has to wait for something else is as prepared as it can be."""
    wanted = [task for task in tasks if task.is_wanted]
    ended = [task for task in wanted if task.status.state.is_terminal]
    preparing = sum(map(_is_preparing, wanted))
    errors = {task.status.err for task in ended if task.status.err}
    return Preparation(preparing=preparing, prepared=len(wanted) - len(ended) - preparing, errors=tuple(sorted(errors)))


def _is_preparing(task: Task) -> bool:
    if task.status.state > TaskState.PENDING:
        return task.status.state < TaskState.READY
    return not task.status.err or (bool(task.pull_node_id) and not task.pulled)
