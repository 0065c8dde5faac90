"""The scheduler's view of a node: its resources, their use, and recent failures."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable

from shoal.core.allocate.attachments import is_attachment
from shoal.core.cluster.sick_nodes import unwritable_node_ids
from shoal.core.confinement import UNCONFINED, Confinement
from shoal.core.placement.resources import HostRequirements, needs_of
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.base import replace
from shoal.model.objects import Node, Task
from shoal.model.specs import GenericResource, Resources, ServiceSpec
from shoal.model.states import TaskState

MAX_FAILURES = 5
FAILURE_WINDOW_NS = 5 * 60 * SECOND_NS

# what decides between nodes or branches that are equally good for the spread
Drawbacks = tuple[bool, int]
Load = tuple[int, Drawbacks, int, str]


class NodeInfo:
    """A node with its current load, to which the scheduler adds the tasks it places.

    Attributes:
        tasks_by_service: the tasks that should run, which a limit of replicas counts.
        slots_by_service: the same without those that are being replaced, which the spread counts.
        overlaps_by_service: those that are being replaced, but run until their successors work.
        tasks_total: the slots and overlaps of all services.
    """

    def __init__(self, node: Node) -> None:
        self.node = node
        self.nano_cpus = node.description.resources.nano_cpus
        self.memory_bytes = node.description.resources.memory_bytes
        self.generic = Counter(_generic_totals(node))
        self._free_names = _free_names(node)
        self.takes_writes = True
        self.tasks_total = 0
        self.tasks_by_service: Counter[str] = Counter()
        self.slots_by_service: Counter[str] = Counter()
        self.overlaps_by_service: Counter[str] = Counter()
        self.host_ports: Counter[tuple[str, int]] = Counter()
        self.failures: Counter[tuple[str, int]] = Counter()

    def has_resources(self, needs: HostRequirements) -> bool:
        """Whether what is left of the node's resources is enough."""
        return (
            needs.nano_cpus <= self.nano_cpus
            and needs.memory_bytes <= self.memory_bytes
            and all(amount <= self.generic[kind] for kind, amount in needs.generic)
        )

    def has_named(self, claimed: Iterable[GenericResource]) -> bool:
        """Whether the node has the resources a task was given by name, and no other task has them."""
        named = [resource.named_resource_spec for resource in claimed if resource.named_resource_spec]
        return all(one.get("Value", "") in self._free_names.get(one.get("Kind", ""), ()) for one in named)

    def claim(self, needs: HostRequirements) -> tuple[GenericResource, ...]:
        """Choose the generic resources for a task: the first free names, or an amount."""
        claimed: list[GenericResource] = []
        for kind, amount in needs.generic:
            names = self._free_names.get(kind)
            if names is None:
                claimed.append(GenericResource(discrete_resource_spec={"Kind": kind, "Value": amount}))
            else:
                chosen = sorted(names)[:amount]
                claimed += [GenericResource(named_resource_spec={"Kind": kind, "Value": name}) for name in chosen]
        return tuple(claimed)

    def add(
        self, service_id: str, needs: HostRequirements, wanted: bool = True, claimed: tuple[GenericResource, ...] = ()
    ) -> None:
        """Add a task that is, or will be, on this node.

        Args:
            service_id: its service.
            needs: its requirements.
            wanted: False if it is stopping; it still uses its resources.
            claimed: the generic resources it was given by name.
        """
        for resource in claimed:
            if resource.named_resource_spec:
                named = resource.named_resource_spec
                self._free_names.get(named.get("Kind", ""), set()).discard(named.get("Value", ""))
        self.nano_cpus -= needs.nano_cpus
        self.memory_bytes -= needs.memory_bytes
        for kind, amount in needs.generic:
            self.generic[kind] -= amount
        for port in needs.host_ports:
            self.host_ports[port] += 1
        if wanted:
            self.tasks_by_service[service_id] += 1
            self.count_slots(service_id, 1)

    def release(self, service_id: str, needs: HostRequirements, claimed: tuple[GenericResource, ...] = ()) -> None:
        """Subtract a task that should run but leaves this node."""
        for resource in claimed:
            if resource.named_resource_spec:
                named = resource.named_resource_spec
                self._free_names.setdefault(named.get("Kind", ""), set()).add(named.get("Value", ""))
        self.nano_cpus += needs.nano_cpus
        self.memory_bytes += needs.memory_bytes
        for kind, amount in needs.generic:
            self.generic[kind] += amount
        for port in needs.host_ports:
            self.host_ports[port] -= 1
        self.tasks_by_service[service_id] -= 1
        self.count_slots(service_id, -1)

    def count_slots(self, service_id: str, change: int) -> None:
        """Change the load that the spread goes by, and no resources."""
        self.tasks_total += change
        self.slots_by_service[service_id] += change

    def vacate(self, service_id: str, *, overlaps: bool) -> None:
        """Take a task that is being replaced out of the spread. Its resources stay in use."""
        self.count_slots(service_id, -1)
        if overlaps:
            self.overlaps_by_service[service_id] += 1
            self.tasks_total += 1

    def load_for(self, service_id: str, is_doubted: bool = False) -> Load:
        """Return a sort key; the node with the smallest is preferred. `is_doubted`: see `failing_nodes.py`."""
        drawbacks = (is_doubted, self.overlaps_by_service[service_id])
        return self.slots_by_service[service_id], drawbacks, self.tasks_total, self.node.id


def _generic_totals(node: Node) -> dict[str, int]:
    totals: dict[str, int] = {}
    for resource in node.description.resources.generic_resources:
        if resource.discrete_resource_spec:
            kind = str(resource.discrete_resource_spec.get("Kind", ""))
            totals[kind] = totals.get(kind, 0) + int(resource.discrete_resource_spec.get("Value", 0))
        elif resource.named_resource_spec:
            kind = resource.named_resource_spec.get("Kind", "")
            totals[kind] = totals.get(kind, 0) + 1
    return totals


def _free_names(node: Node) -> dict[str, set[str]]:
    names: dict[str, set[str]] = {}
    for resource in node.description.resources.generic_resources:
        if resource.named_resource_spec:
            named = resource.named_resource_spec
            names.setdefault(named.get("Kind", ""), set()).add(named.get("Value", ""))
    return names


def survey(
    nodes: Iterable[Node],
    view: SwarmView,
    now_ns: int,
    counts: Callable[[Task], bool] | None = None,
    confinement: Confinement = UNCONFINED,
) -> dict[str, NodeInfo]:
    """Compute the load of each node from the tasks assigned to it; with `counts`, only from those it selects."""
    known: dict[tuple[str, int], HostRequirements] = {}
    infos: dict[str, NodeInfo] = {}
    unwritable = unwritable_node_ids(view)
    for node in nodes:
        info = infos[node.id] = _without_load(node, confinement)
        info.takes_writes = node.id not in unwritable
        for task in filter(counts, view.tasks_of_node(node.id)):
            state = task.status.state
            if state < TaskState.ASSIGNED or is_attachment(task):
                continue  # assigned in advance but not confirmed yet (global services), or nothing that runs
            if state > TaskState.RUNNING:
                recent = task.status.applied_at_ns > now_ns - FAILURE_WINDOW_NS
                if state in (TaskState.FAILED, TaskState.REJECTED) and recent and not task.status.interrupted:
                    info.failures[(task.service_id, task.spec_version)] += 1
                continue
            key = (task.service_id, task.spec_version)
            if key not in known:
                known[key] = _needs_of_task(view, task, confinement)
            info.add(task.service_id, known[key], task.is_wanted, task.generic_resources)
    return infos


def _without_load(node: Node, confinement: Confinement) -> NodeInfo:
    with confinement.to(node.id):
        return NodeInfo(node)
    # it has nothing to reserve, but must not look removed to the tasks whose data it has
    return NodeInfo(replace(node, description=replace(node.description, resources=Resources())))


def _needs_of_task(view: SwarmView, task: Task, confinement: Confinement) -> HostRequirements:
    with confinement.to(task.service_id):
        return needs_of(view.revision_of(task).spec, view.service(task.service_id))
    return needs_of(ServiceSpec(), None)
