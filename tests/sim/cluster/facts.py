"""What has happened in a history: which containers ran where, and when the log said what. Times are the loop's."""

from __future__ import annotations

import math
from collections import defaultdict
from dataclasses import dataclass, field

from shoal.core.cluster.shutdown import shutdown_stage
from shoal.model.objects import Node, Revision, Service, Task
from shoal.model.specs import ServiceSpec
from shoal.model.states import Availability, NodeState, TaskState, UpdateState
from shoal.store.apply import Change
from tests.sim.cluster.apps import SECOND_NS, App, Release, Settings, release_of
from tests.sim.cluster.engine import Run
from tests.sim.cluster.host import EPOCH_NS
from tests.sim.virtual_loop import VirtualLoop

OPERATOR = "operator"
# A decision need not reflect what the log said less than this before it: clocks differ, and entries take time.
MARGIN_SECONDS = 1.5


@dataclass
class NodeFacts:
    """`down_at`, `up_at`: when it last went down and returned. `arranged_at`: when its role or availability changed."""

    name: str = ""
    is_down: bool = False
    is_active: bool = True
    is_manager: bool = False
    down_at: float = -math.inf
    up_at: float = -math.inf
    arranged_at: float = -math.inf
    shutting_down_at: float = -math.inf

    def suits(self, app: App) -> bool:
        """Whether the application's tasks can run here."""
        return not self.is_down and self.is_active and self.has_role_for(app)

    def has_role_for(self, app: App) -> bool:
        return app.role != ("worker" if self.is_manager else "manager")

    def is_steady_since(self, at: float) -> bool:
        return max(self.down_at, self.up_at, self.arranged_at, self.shutting_down_at) < at - MARGIN_SECONDS


@dataclass(eq=False)
class TaskFacts:
    """`task`: as last seen in the log. `confirmed_at`: when the log first had it running and wanted."""

    task: Task
    spec: ServiceSpec
    app: App
    created_at: float
    run: Run | None = None
    assigned_at: float = math.inf
    confirmed_at: float = math.inf
    unwanted_at: float = math.inf
    is_removed: bool = False

    @property
    def place(self) -> int | str:
        is_global = self.spec.mode.global_ is not None or self.spec.mode.global_job is not None
        return self.task.node_id if is_global else self.task.slot

    @property
    def name(self) -> str:
        return f"{self.spec.name}.{self.place}.{self.task.id[:6]}"

    @property
    def release(self) -> Release:
        return release_of(self.spec)

    @property
    def is_alive(self) -> bool:
        """Whether its container runs."""
        return self.run is not None and not self.run.end

    @property
    def serves(self) -> bool:
        """Whether its container runs, and nobody has asked for its end."""
        return self.is_alive and self.run.told_at is None and self.unwanted_at == math.inf


@dataclass
class ServiceFacts:
    """`written_at`: when its spec last changed or was sent again. `updating_at`: when it last began or ended an update.

    `changed_at`: the last entry about it or its tasks. `labelled_at`: when its labels last changed.
    """

    written_at: float = 0.0
    updating_at: float = -math.inf
    changed_at: float = 0.0
    labelled_at: float = 0.0
    tasks: list[TaskFacts] = field(default_factory=list)


def is_updating(service: Service) -> bool:
    return state_of(service) in (UpdateState.UPDATING, UpdateState.ROLLBACK_STARTED)


def state_of(service: Service) -> UpdateState | None:
    return service.update_status.state if service.update_status is not None else None


def decided_at(task: Task) -> float:
    """Return when the leader planned the last change of a task."""
    return (task.meta.updated_at_ns - EPOCH_NS) / SECOND_NS


class Facts:
    """`slots` has the tasks by service name and place, oldest first, also those of removed services."""

    def __init__(self, loop: VirtualLoop, settings: Settings, apps: list[App]) -> None:
        self._loop = loop
        self.settings = settings
        self._apps = {app.name: app for app in apps}
        self._specs: dict[tuple[str, int], ServiceSpec] = {}
        self.nodes: dict[str, NodeFacts] = defaultdict(NodeFacts)
        self.services: dict[str, ServiceFacts] = defaultdict(ServiceFacts)
        self.tasks: dict[str, TaskFacts] = {}
        self.slots: dict[tuple[str, int | str], list[TaskFacts]] = defaultdict(list)
        self.alive: dict[str, TaskFacts] = {}
        self.changed_at = self.nodes_changed_at = 0.0

    def app_of(self, spec: ServiceSpec) -> App:
        """Return what is known of a service; those of the full world's clients have nothing special."""
        if spec.name not in self._apps:
            self._apps[spec.name] = App(spec.name)
        return self._apps[spec.name]

    def slot_of(self, known: TaskFacts) -> list[TaskFacts]:
        return self.slots[known.spec.name, known.place]

    def note(self, change: Change) -> None:
        value, self.changed_at = change.new or change.old, self._loop.now
        if isinstance(value, Task):
            self._note_task(value, is_deleted=change.new is None)
        elif isinstance(value, Revision):
            self._specs[value.service_id, value.spec_version] = value.spec
        elif isinstance(value, Node):
            self._note_node(value)
        elif isinstance(value, Service):
            known, old, now = self.services[value.id], change.old, self._loop.now
            known.changed_at = now
            is_reset = old is not None and old.update_status is not None and value.update_status is None
            if old is None or change.new is None or old.spec_version != value.spec_version or is_reset:
                known.written_at = now
            if old is None or old.spec.labels != value.spec.labels:
                known.labelled_at = now
            if old is not None and is_updating(old) != is_updating(value):
                known.updating_at = now

    def _note_task(self, task: Task, is_deleted: bool) -> None:
        now, known = self._loop.now, self.tasks.get(task.id)
        if known is None:
            spec = self._specs[task.service_id, task.spec_version]
            known = self.tasks[task.id] = TaskFacts(task, spec, self.app_of(spec), now)
            self.slot_of(known).append(known)
            self.services[task.service_id].tasks.append(known)
        known.task = task
        self.services[task.service_id].changed_at = now
        known.is_removed |= task.desired_state == TaskState.REMOVE
        if task.node_id and task.status.state >= TaskState.ASSIGNED:
            known.assigned_at = min(known.assigned_at, now)
        if is_deleted or not task.is_wanted:
            known.unwanted_at = min(known.unwanted_at, now)
        elif task.status.state == TaskState.RUNNING:
            known.confirmed_at = min(known.confirmed_at, now)

    def _note_node(self, node: Node) -> None:
        known, now = self.nodes[node.id], self._loop.now
        known.name, self.nodes_changed_at = node.description.hostname, now
        is_down = node.status.state == NodeState.DOWN
        if is_down != known.is_down:
            known.down_at, known.up_at = (now, known.up_at) if is_down else (known.down_at, now)
        if shutdown_stage(node):
            known.shutting_down_at = now
        arranged = (node.spec.availability == Availability.ACTIVE, node.manager_status is not None)
        if arranged != (known.is_active, known.is_manager):
            known.arranged_at = now
        known.is_down, (known.is_active, known.is_manager) = is_down, arranged

    def homes(self, slot: list[TaskFacts], before: float) -> set[str]:
        """Return the nodes that may have a slot's data: a single one, unless the managers can't know which it is.

        The data is the copy of the task that was wanted last. Tasks that started without the log ever having them
        running leave a doubt. No node is returned if the log had no task running `before` that time.
        """
        ran = [known for known in slot if known.run is not None]
        confirmed = [known.unwanted_at for known in ran if known.confirmed_at < before - MARGIN_SECONDS]
        return {known.task.node_id for known in ran if known.unwanted_at >= max(confirmed)} if confirmed else set()

    def is_calm_since(self, service: Service, at: float) -> bool:
        """Whether a service was neither changed nor in an update since then."""
        known = self.services[service.id]
        return not is_updating(service) and max(known.written_at, known.updating_at) < at - MARGIN_SECONDS
