"""Read access to the store.

A view is consistent only until the next `await`: everything runs on one thread, and objects are immutable. So don't
keep a view across an `await`; keep the objects, or a copy.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

from shoal.lib.threads import PLANNING_THREADS, ReservedThreads
from shoal.model.events import Event
from shoal.model.objects import Cluster, Config, Node, Record, Revision, Secret, Service, StoreObject, Task, revision_id
from shoal.model.states import TaskState
from shoal.store.events import EventRing
from shoal.store.tables import KIND_BY_TYPE, PLACEHOLDER_KEY, Tables, address_key, port_key, pull_key

T = TypeVar("T", bound=StoreObject)
Result = TypeVar("Result")
# a look at so few takes a small part of an election's timeout
FEW_SERVICES = 50


class View:
    """The current state, as plans and API handlers read it."""

    def __init__(self, tables: Tables, events: EventRing) -> None:
        self._tables = tables
        self._events = events

    def copy_tables(self) -> Tables:
        return self._tables.copy()

    def copy(self) -> View:
        """Return a view of the whole store that stays as it is, and that another thread may read."""
        return View(self.copy_tables(), EventRing(self.events()))

    async def examine(self, look: Callable[[View], Result], threads: ReservedThreads = PLANNING_THREADS) -> Result:
        """Run a function that looks at all services, without holding up the event loop."""
        if self.count(Service) <= FEW_SERVICES:
            return look(self)
        return await threads.run(look, self.copy())

    def get(self, kind: type[T], id_: str) -> T | None:
        """Return the object with exactly this id, or None."""
        return self._tables.of_type(kind).rows.get(id_)

    def find(self, kind: type[T]) -> Iterator[T]:
        """Iterate over all objects of a kind."""
        return iter(self._tables.of_type(kind).rows.values())

    def all(self, kind: type[T]) -> tuple[T, ...]:
        """Return all objects of a kind."""
        return tuple(self._tables.of_type(kind).rows.values())

    def count(self, kind: type[T]) -> int:
        """Return the number of objects of a kind."""
        return len(self._tables.of_type(kind).rows)

    def by_name(self, kind: type[T], name: str) -> T | None:
        """Return the service, network, secret or config with this name, ignoring case."""
        if KIND_BY_TYPE[kind] not in {"service", "network", "secret", "config"}:
            raise TypeError(f"{KIND_BY_TYPE[kind]} objects are not indexed by name")
        found = self._tables.of_type(kind).lookup("name", name.lower())
        return found[0] if found else None

    def by_prefix(self, kind: type[T], prefix: str) -> tuple[T, ...]:
        """Return the objects whose id starts with `prefix`."""
        return self._tables.of_type(kind).with_prefix(prefix)

    def cluster(self) -> Cluster | None:
        """Return the cluster object; None before the swarm is initialized."""
        for cluster in self._tables.clusters.rows.values():
            return cluster
        return None

    def node(self, node_id: str) -> Node | None:
        """Return a node by its id, or None."""
        return self._tables.nodes.rows.get(node_id)

    def service(self, service_id: str) -> Service | None:
        """Return a service by its id, or None."""
        return self._tables.services.rows.get(service_id)

    def services(self) -> Iterable[Service]:
        """Return all services."""
        return self._tables.services.rows.values()

    def service_named(self, name: str) -> Service | None:
        """Return a service by its name, or None."""
        return self.by_name(Service, name)

    def nodes(self) -> Iterable[Node]:
        """Return all nodes."""
        return self._tables.nodes.rows.values()

    def nodes_named(self, name: str) -> tuple[Node, ...]:
        """Return the nodes with a host name, ignoring case."""
        return self._tables.nodes.lookup("hostname", name.lower())

    def managers(self) -> tuple[Node, ...]:
        """Return the nodes that are managers, or are becoming or ceasing to be one."""
        return self._tables.nodes.lookup("manager", "yes")

    def has_node_number(self, number: int) -> bool:
        return self._tables.nodes.count("number", str(number)) > 0

    def task(self, task_id: str) -> Task | None:
        """Return a task by its id."""
        return self.get(Task, task_id)

    def tasks_of_service(self, service_id: str) -> tuple[Task, ...]:
        """Return the tasks of a service, even if the service was removed."""
        return self._tables.tasks.lookup("service", service_id)

    def tasks_of_node(self, node_id: str) -> tuple[Task, ...]:
        """Return the tasks assigned to a node."""
        return self._tables.tasks.lookup("node", node_id)

    def unassigned_tasks(self, state: TaskState) -> tuple[Task, ...]:
        """Return the tasks in state NEW or PENDING, which wait for the allocator or the scheduler."""
        return self._tables.tasks.lookup("unassigned", state.word)

    def tasks_to_pull_for(self, node_id: str) -> tuple[Task, ...]:
        """Return the unassigned tasks whose image a node was told to pull."""
        return self._tables.tasks.lookup("unassigned", pull_key(node_id))

    def revision(self, service_id: str, spec_version: int) -> Revision | None:
        return self._tables.revisions.rows.get(revision_id(service_id, spec_version))

    def revision_of(self, task: Task) -> Revision:
        """Return the revision that a task was created from. It exists as long as the task."""
        return self._tables.revisions.rows[revision_id(task.service_id, task.spec_version)]

    def revisions_of(self, service_id: str) -> tuple[Revision, ...]:
        """Return the stored revisions of a service, oldest first."""
        found = self._tables.revisions.lookup("service", service_id)
        return tuple(sorted(found, key=lambda revision: revision.spec_version))

    def services_mounting(self, source: str) -> tuple[Service, ...]:
        """Return the services that may mount a volume, a folder, or a folder inside that."""
        services = self._tables.services
        found = (*services.lookup("mount", source), *services.lookup("mount", PLACEHOLDER_KEY))
        return tuple({service.id: service for service in found}.values())

    def port_user(self, protocol: str, published_port: int, mode: str = "ingress") -> Service | None:
        """Return a service that claims a published port, or None."""
        found = self._tables.services.lookup("port", port_key(protocol, published_port, mode))
        return found[0] if found else None

    def addresses_in_use(self, network_id: str) -> frozenset[str]:
        """Return the addresses (without masks) of active tasks and services on a network."""
        prefix = address_key(network_id, "")
        used = [*self._tables.tasks.keys("address", prefix), *self._tables.services.keys("address", prefix)]
        return frozenset(key[len(prefix) :] for key in used)

    def services_on(self, network_id: str) -> tuple[Service, ...]:
        return self._tables.services.lookup("network", network_id)

    def routed_hosts(self) -> Iterator[str]:
        return self._tables.services.keys("host", "")

    def services_of_host(self, host: str) -> tuple[Service, ...]:
        return self._tables.services.lookup("host", host)

    def config_named(self, name: str) -> Config | None:
        return self.by_name(Config, name)

    def secret_named(self, name: str) -> Secret | None:
        return self.by_name(Secret, name)

    def tasks_on(self, network_id: str) -> tuple[Task, ...]:
        """Return the active tasks on a network."""
        return self._tables.tasks.lookup("network", network_id)

    def record(self, record_id: str) -> Record | None:
        return self._tables.records.rows.get(record_id)

    def records(self, topic: str) -> tuple[Record, ...]:
        return self._tables.records.lookup("topic", topic)

    def events(self) -> tuple[Event, ...]:
        """Return the stored events, oldest first."""
        return self._events.all()
