"""The ports on which a new task must listen before it counts as running. Pure.

A spec doesn't say which of its ports are in use, so the tasks show it: nodes report where they listen, and a new task
waits for the ports on which its predecessor could be reached. The first tasks of a service wait for none.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.routes.labels import routing_of
from shoal.lib.units import SECOND_NS
from shoal.model.objects import Task
from shoal.model.routes import HTTP_PORT
from shoal.model.specs import ServiceSpec
from shoal.model.states import TaskState

# stands for the port that the task's image exposes, which only its node finds out
IMAGE_PORT = 0
# limits the size of a task's status
MAX_PORTS_REPORTED = 32
CLOSED_PORT_REMEDY = "let it listen on 0.0.0.0, or stop publishing the port, or add a health check"
# a server that opens several ports is given this long between them
OPENING_NS = 10 * SECOND_NS


def target_ports(spec: ServiceSpec, exposed: Iterable[int] = ()) -> dict[str, int]:
    """Return the container's TCP ports by what clients connect to: a published port, a route or an exposed port."""
    published = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    ports = {
        f"port {port.published_port or f'for {port.target_port}'}": port.target_port
        for port in published
        if port.protocol in ("", "tcp")
    }
    ports |= {f"exposed {port}": port for port in exposed}
    routing = routing_of(spec.labels)
    return ports | {f"route {address}": port for address, port in (routing.ports.items() if routing else ())}


def route_ports(spec: ServiceSpec) -> frozenset[int]:
    routing = routing_of(spec.labels)
    return frozenset(routing.ports.values() if routing else ())


def resolved(ports: Iterable[int], task: Task) -> frozenset[int]:
    """Return ports with `IMAGE_PORT` replaced by its number, if the task's node has reported that."""
    return frozenset(task.status.exposed_port if port == IMAGE_PORT else port for port in ports)


def ports_to_await(
    spec: ServiceSpec, predecessor: Task, predecessor_spec: ServiceSpec, exposed: Iterable[int] = ()
) -> frozenset[int]:
    """Return the ports on which a task of `spec` must listen to serve the clients of `predecessor`.

    A predecessor that never listened passes on the ports that it waited for, so that a bad release lowers no bar.
    """
    status = predecessor.status
    has_listened = predecessor.running_since_ns and status.listening_ports
    used = frozenset(status.listening_ports or ()) if has_listened else resolved(predecessor.awaited_ports, predecessor)
    before, after = target_ports(predecessor_spec, predecessor.exposed_ports), target_ports(spec, exposed)

    def was_used(port: int | None) -> bool:
        return port is not None and (port or status.exposed_port) in used

    kept = frozenset(port for source, port in after.items() if was_used(port) or was_used(before.get(source)))
    added = frozenset(port for source, port in after.items() if source not in before and port not in before.values())
    # a release may replace a port altogether, such as 8080:80 by a route
    return added if not kept and len(added) == 1 and any(map(was_used, before.values())) else kept


def reported_ports(listening: Collection[int], targets: Collection[int]) -> tuple[int, ...]:
    """Return the ports for a task's status. Others than the targets count too: the next release may publish them."""
    return tuple(sorted(listening, key=lambda port: (port not in targets, port))[:MAX_PORTS_REPORTED])


def ports_to_try(task: Task, open_ports: frozenset[int], open_for_ns: int) -> frozenset[int]:
    """Return the ports that get a request, because nothing else says which of them the task's routes mean."""
    present = task.status.exposed_port
    is_inherited = not open_ports.isdisjoint(task.former_ports)
    if HTTP_PORT in open_ports or (is_inherited and not task.inherits_rival_ports):
        return frozenset()
    # what is left when a server has closed its port, or comes before it opens the usual one, may be for metrics
    has_closed = present in (task.status.listening_ports or ()) and present not in open_ports
    is_early = task.former_ports and not is_inherited and open_for_ns < OPENING_NS
    return frozenset() if has_closed or is_early else frozenset(sorted(open_ports)[:MAX_PORTS_REPORTED])


def found_port(task: Task, open_ports: frozenset[int], http_ports: Collection[int]) -> int:
    """Return the port for routes that name none, in a task whose image names none either."""
    present = task.status.exposed_port
    for port in (HTTP_PORT, present, *task.former_ports):
        if port in open_ports:
            return port
    return min(http_ports) if len(http_ports) == 1 else present


def rival_ports(task: Task, spec: ServiceSpec) -> tuple[int, ...]:
    """Return the ports that answer HTTP, if there are several and nobody has said which of them a route means."""
    ports = task.status.http_ports
    return ports if len(ports) > 1 and IMAGE_PORT in route_ports(spec) else ()


def unopened_ports(task: Task, spec: ServiceSpec) -> frozenset[int]:
    """Return the ports of a task's routes if it has opened none of them."""
    ports, listening = resolved(route_ports(spec), task), task.status.listening_ports
    # until the task is prepared, nobody knows which port the image exposes
    has_none = listening == () if IMAGE_PORT in ports else listening is not None and ports.isdisjoint(listening)
    return ports if has_none else frozenset()


def missing_ports(task: Task) -> frozenset[int]:
    """Return the ports that a starting task still waits for, once its node has looked."""
    listening = task.status.listening_ports
    if task.status.state != TaskState.STARTING or listening is None:
        return frozenset()
    return resolved(task.awaited_ports, task).difference(listening)


def is_partly_open(task: Task, spec: ServiceSpec) -> bool:
    """Whether a starting task can answer some clients. A node reports its ports only after its checks have passed."""
    listening = task.status.listening_ports
    if task.status.state != TaskState.STARTING or listening is None:
        return False
    if task.status.unready_because or task.status.bad_page is not None:
        return False
    published = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    # nobody watches the ports of other protocols
    return bool(listening) or any(port.protocol not in ("", "tcp") for port in published)


def answers_while_starting(task: Task, spec: ServiceSpec) -> bool:
    """Whether a task that waits for one port can answer the visitors of another, and those of its routes."""
    return task.is_wanted and is_partly_open(task, spec) and not unopened_ports(task, spec)


def is_at_former_port(task: Task) -> bool:
    """Whether a starting task has opened a port that its routes have left, but not the one that they lead to now."""
    listening, awaited = frozenset(task.status.listening_ports or ()), resolved(task.awaited_ports, task)
    left = frozenset(task.former_ports) - awaited
    return task.status.state == TaskState.STARTING and bool(left & listening) and not awaited <= listening


def ports_text(ports: Iterable[int]) -> str:
    return ", ".join(map(str, sorted(ports)))


def listens_elsewhere(listening: Collection[int]) -> str:
    """Return the end of a sentence about a closed port."""
    return f" (it listens on {ports_text(listening)})" if listening else ""


def waiting_message(missing: Collection[int], listening: Collection[int] = ()) -> str:
    return f"accepts no connections on port {ports_text(missing)}{listens_elsewhere(listening)}"
