"""Scheduling filters: which nodes can run a task, and an explanation why others can't.

Each filter checks one condition and explains itself with the number of nodes that failed it. The order is Docker's; a
node counts for the first filter it fails.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from shoal.core.placement.nodes import NodeInfo, survey
from shoal.core.placement.resources import HostRequirements
from shoal.core.services import constraint
from shoal.core.services.constraint import Constraint
from shoal.core.services.drivers import has_drivers
from shoal.core.view import SwarmView
from shoal.language.platform import architecture_of
from shoal.language.texts import size_text
from shoal.model.base import Struct
from shoal.model.objects import Node, Task
from shoal.model.specs import Platform
from shoal.model.states import Availability, NodeState


class Request(Struct):
    """The requirements of a group of identical tasks.

    `is_encrypted`: they use an encrypted network.
    """

    service_id: str
    spec_version: int
    needs: HostRequirements
    constraints: tuple[Constraint, ...] = ()
    platforms: tuple[Platform, ...] = ()
    is_encrypted: bool = False
    drivers: tuple[tuple[str, str], ...] = ()
    max_replicas: int = 0
    spread: tuple[str, ...] = ()


class Filter(Struct):
    """A check, and the `reason` why a node fails it. `wording` adds the nodes to that reason, as Docker does."""

    name: str
    check: Callable[[Request, NodeInfo], bool]
    reason: str
    wording: str = "{reason} on {nodes}"

    def explain(self, node_count: int) -> str:
        return self.wording.format(reason=self.reason, nodes=_nodes(node_count))


def takes_tasks(node: Node) -> bool:
    """Whether a node is ready and accepts new tasks."""
    return node.status.state == NodeState.READY and node.spec.availability == Availability.ACTIVE


def is_ready(_request: Request, info: NodeInfo) -> bool:
    """Whether a node is ready and accepts new tasks."""
    return takes_tasks(info.node)


def _resources(request: Request, info: NodeInfo) -> bool:
    return info.has_resources(request.needs)


def _plugins(request: Request, info: NodeInfo) -> bool:
    return not request.drivers or has_drivers(info.node, request.drivers)


def _constraints(request: Request, info: NodeInfo) -> bool:
    return constraint.matches_all(request.constraints, info.node)


def _platform(request: Request, info: NodeInfo) -> bool:
    if not request.platforms:
        return True
    own = info.node.description.platform
    architectures = ("", architecture_of(own.architecture))
    return any(
        platform.os in ("", own.os) and architecture_of(platform.architecture) in architectures
        for platform in request.platforms
    )


def _encryption(request: Request, info: NodeInfo) -> bool:
    return not request.is_encrypted or bool(info.node.description.wireguard_key)


def _host_ports(request: Request, info: NodeInfo) -> bool:
    return not any(info.host_ports[port] > 0 for port in request.needs.host_ports)


def _max_replicas(request: Request, info: NodeInfo) -> bool:
    return not request.max_replicas or info.tasks_by_service[request.service_id] < request.max_replicas


def _nodes(count: int) -> str:
    return f"{count} node" if count == 1 else f"{count} nodes"


FILTERS: tuple[Filter, ...] = (
    Filter(name="ready", check=is_ready, reason="not available for new tasks", wording="{nodes} {reason}"),
    Filter(name="resources", check=_resources, reason="insufficient resources"),
    Filter(name="plugins", check=_plugins, reason="missing plugin"),
    Filter(
        name="constraints",
        check=_constraints,
        reason="scheduling constraints not satisfied",
    ),
    Filter(name="platform", check=_platform, reason="unsupported platform"),
    # not in Docker, which relies on the kernel's support
    Filter(
        name="encryption",
        check=_encryption,
        reason="no WireGuard for encrypted networks",
    ),
    Filter(
        name="host ports",
        check=_host_ports,
        reason="host-mode port already in use",
    ),
    Filter(
        name="max replicas",
        check=_max_replicas,
        reason="max replicas per node limit exceed",
        wording="{reason}",
    ),
)


def scarcest(request: Request, infos: Iterable[NodeInfo]) -> str:
    """Name the resource that most nodes lack, with the requested amount and the most that one node has left."""
    needs, nodes = request.needs, list(infos)
    requested: list[tuple[str, int, list[int], Callable[[int], str]]] = [
        ("CPUs", needs.nano_cpus, [info.nano_cpus for info in nodes], lambda value: f"{value / 1e9:g}"),
        (
            "memory",
            needs.memory_bytes,
            [info.memory_bytes for info in nodes],
            lambda value: size_text(value, binary=True, digits=4),
        ),
    ]
    requested += [(kind, amount, [info.generic[kind] for info in nodes], str) for kind, amount in needs.generic]
    missing = [
        (sum(has < amount for has in left), name, amount, max(left), text) for name, amount, left, text in requested
    ]
    _, name, amount, left, text = max(missing, key=lambda each: each[0])
    return f"{name}: {text(amount)} requested, at most {text(max(left, 0))} left on a node"


def first_failure(request: Request, info: NodeInfo) -> Filter | None:
    """Return the first filter that a node fails, or None if it can run the task."""
    return next((one for one in FILTERS if not one.check(request, info)), None)


def fits_beside(request: Request, node: Node, view: SwarmView, now_ns: int, stays: Callable[[Task], bool]) -> bool:
    """Whether a node could run a task if it had only those of its present tasks that `stays` selects."""
    info = survey([node], view, now_ns, stays)[node.id]
    return first_failure(request, info) is None
