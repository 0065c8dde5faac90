"""What decisions may read of the store."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Protocol

from shoal.model.objects import Cluster, Node, Revision, Service, Task
from shoal.model.records import RecordView


class SwarmView(RecordView, Protocol):
    """Read access to one state of the swarm."""

    def cluster(self) -> Cluster | None:
        """Return the swarm itself."""

    def node(self, node_id: str) -> Node | None:
        """Return a node by its id."""

    def nodes(self) -> Iterable[Node]:
        """Return all nodes."""

    def nodes_named(self, name: str) -> tuple[Node, ...]:
        """Return the nodes with a host name, ignoring case."""

    def service(self, service_id: str) -> Service | None:
        """Return a service by its id."""

    def services(self) -> Iterable[Service]:
        """Return all services."""

    def service_named(self, name: str) -> Service | None:
        """Return a service by its name."""

    def services_mounting(self, source: str) -> tuple[Service, ...]:
        """Return the services that may mount a volume, a folder, or a folder inside that."""

    def task(self, task_id: str) -> Task | None:
        """Return a task by its id."""

    def tasks_of_service(self, service_id: str) -> tuple[Task, ...]:
        """Return the tasks of a service, even if it was removed."""

    def tasks_of_node(self, node_id: str) -> tuple[Task, ...]:
        """Return the tasks assigned to a node."""

    def revision(self, service_id: str, spec_version: int) -> Revision | None:
        """Return one revision of a service, if it is still stored."""

    def revision_of(self, task: Task) -> Revision:
        """Return the revision that a task was created from."""

    def revisions_of(self, service_id: str) -> tuple[Revision, ...]:
        """Return the stored revisions of a service, oldest first."""
