"""Slots: a service's tasks grouped by what they fill.

The key of a slot is a number (replicated services) or a node id (global services). At most a few of its tasks are
active, that is, should be running. A task is stranded if it should be running on a node that is down. The others are
the slot's history.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from shoal.core.orchestrate.comparison import comparable_endpoint, comparable_template, differ_by_labels
from shoal.core.services import constraint
from shoal.core.services.defaults import Restart, replicas_of, restart_policy
from shoal.core.settings.service import FAILOVER, QUORUM
from shoal.core.tasks.waits import wait_of
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Node, Revision, Service, Task
from shoal.model.rollouts import SlotKey
from shoal.model.specs import Placement, ServiceSpec, TaskSpec
from shoal.model.states import Availability, Lifetime, NodeState, TaskState

RevisionOf = Callable[[Task], Revision]


def age_key(task: Task) -> tuple[int, int, str]:
    """Return the sort key for tasks, oldest first; later changes to a task don't matter."""
    return (task.meta.created_version, task.meta.created_at_ns, task.id)


class Slot:
    """The tasks of one slot, oldest first. Without `nodes`, none counts as stranded."""

    def __init__(self, place: SlotKey, tasks: Iterable[Task], nodes: Mapping[str, Node] | None = None) -> None:
        self.place = place
        self.tasks = sorted(tasks, key=age_key)
        self.active: list[Task] = []
        self.stranded: list[Task] = []
        self._nodes = nodes
        for task in self.tasks:
            if task.is_wanted:
                is_away = nodes is not None and is_stranded(task, nodes.get(task.node_id))
                (self.stranded if is_away else self.active).append(task)

    def by_traffic(self) -> Iterator[Slot]:
        """Yield the active tasks that receive traffic and those withheld from it separately; neither replaces the
        other.
        """
        if not any(task.withheld for task in self.tasks):
            yield self
            return
        for members in ([t for t in self.tasks if not t.withheld], [t for t in self.tasks if t.withheld]):
            if members:
                yield Slot(self.place, members, self._nodes)

    @property
    def latest(self) -> Task:
        """The newest task."""
        return self.tasks[-1]

    @property
    def present(self) -> list[Task]:
        """The tasks that say which release the slot has: the active ones, or else the newest."""
        return self.active or self.tasks[-1:]

    @property
    def wanted(self) -> list[Task]:
        return self.active + self.stranded

    @property
    def number_and_node(self) -> tuple[int, str]:
        """The `slot` and the `node_id` of a new task."""
        return (self.place, "") if isinstance(self.place, int) else (0, self.place)

    @property
    def is_working(self) -> bool:
        """Whether an active task of the slot is ready, and takes traffic."""
        return any(task.is_ready and not task.withheld for task in self.active)

    @property
    def is_running(self) -> bool:
        """Whether an active task of the slot is running."""
        return any(task.status.state == TaskState.RUNNING for task in self.active)


def is_stranded(task: Task, node: Node | None) -> bool:
    """Whether a task may be running on a node that is down, and could go on there if the node returned."""
    return (
        node is not None
        and node.status.state == NodeState.DOWN
        and node.spec.availability != Availability.DRAIN
        and TaskState.RUNNING <= task.desired_state <= TaskState.COMPLETE
        and TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING
    )


def has_no_place(task: Task) -> bool:
    """Whether a task has been denied an address or a node so far; its error says why."""
    return task.status.state <= TaskState.PENDING and bool(task.status.err)


def has_run(task: Task) -> bool:
    """Whether a task has been running, and healthy if it has a health check."""
    return bool(task.running_since_ns) or task.status.state == TaskState.COMPLETE


def group(tasks: Iterable[Task], by_node: bool, nodes: Mapping[str, Node] | None = None) -> dict[SlotKey, Slot]:
    """Group tasks by slot number, or by node. `nodes`: see `Slot`."""
    groups: dict[SlotKey, list[Task]] = {}
    for task in tasks:
        if task.desired_state < TaskState.REMOVE:
            groups.setdefault(task.node_id if by_node else task.slot, []).append(task)
    return {place: Slot(place, members, nodes) for place, members in groups.items()}


def should_restart(slot: Slot, task: Task, spec: TaskSpec) -> bool:
    """Whether to replace a task that has ended, or lost its node."""
    policy = restart_policy(spec)
    if policy.condition == "none" or task.has_finished:
        return False
    is_job = task.job_iteration is not None
    if task.status.state == TaskState.COMPLETE and (policy.condition == "on-failure" or is_job):
        return False
    return policy.max_attempts == 0 or len(counted_failures(slot.tasks, task, policy)) <= policy.max_attempts


def counted_failures(history: Sequence[Task], task: Task, policy: Restart) -> list[Task]:
    """Return the tasks of a slot, given oldest first, that count as attempts of the revision of `task`.

    These are tasks that ended by themselves, not with their node or on request. With a window, a task that ran for at
    least that long was successful and resets the count, so the delay between attempts makes no difference.
    """
    tries = [other for other in history if other.spec_version == task.spec_version]
    first = 0
    if policy.window_ns:
        first = max((position for position, other in enumerate(tries) if _ran_ns(other) >= policy.window_ns), default=0)
    lost_ids = {other.stands_in_for for other in history}
    return [other for other in tries[first:] if has_ended_by_itself(other) and other.id not in lost_ids]


def has_ended_by_itself(task: Task) -> bool:
    """Whether a task ended by itself, while its node was there. For a task that should go on, so does exit code 0."""
    is_own_end = task.status.state in (TaskState.FAILED, TaskState.REJECTED, TaskState.COMPLETE)
    return is_own_end and not task.status.interrupted


def _ran_ns(task: Task) -> int:
    """Return how long an ended task was running."""
    has_ended = task.running_since_ns and task.status.state.is_terminal
    return task.status.applied_at_ns - task.running_since_ns if has_ended else 0


def is_node_gone(node: Node | None) -> bool:
    """Whether a node's tasks must run elsewhere because it was removed, is down or drained."""
    return node is None or node.status.state == NodeState.DOWN or node.spec.availability == Availability.DRAIN


def waits_for_lost_node(view: SwarmView, task: Task) -> bool:
    """Whether a task lacks a node only because one is gone: that has its data, or the others have no place for it."""
    if task.node_id or not task.is_wanted:
        return False
    if task.awaited_node_id:
        return is_node_gone(view.node(task.awaited_node_id))
    spec = view.revision_of(task).spec
    if not has_no_place(task) or (wait_of(task) is not None and not QUORUM.of(spec.labels)):
        return False
    allowed = [node for node in view.nodes() if suits(spec, node)]
    left_count = sum(not is_node_gone(node) for node in allowed)
    if left_count == len(allowed):
        return False
    limit = _most_tasks_on_a_node(spec)
    return left_count == 0 or (limit > 0 and left_count * limit < replicas_of(spec))


def _most_tasks_on_a_node(spec: ServiceSpec) -> int:
    """Return 0 if there is no limit."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec is not None else ()
    if QUORUM.of(spec.labels) or any(port.publish_mode == "host" and port.published_port for port in ports):
        return 1
    placement = spec.task_template.placement
    return placement.max_replicas if placement is not None else 0


def must_leave(task: Task, node: Node | None, revision_of: RevisionOf) -> bool:
    """Whether a task that a node was given must run elsewhere: the node is gone, or lost what the task asked for.

    Labels and roles change after a task was placed. Constraints of a newer specification are the update's concern.
    """
    if not task.node_id:
        return False
    return node is None or is_node_gone(node) or not suits(revision_of(task).spec, node)


def suits(spec: ServiceSpec, node: Node | None) -> bool:
    """Whether a node meets the constraints of a spec. None stands for a node that is yet to be chosen."""
    placement = spec.task_template.placement
    return placement is None or node is None or _fits(placement, node)


def _fits(placement: Placement, node: Node) -> bool:
    return constraint.matches_all(constraint.parse(placement.constraints), node)


def is_dirty(task: Task, service: Service, revision_of: RevisionOf, node: Node | None) -> bool:
    """Whether a task was created from another template or endpoint than the service has now.

    A task isn't outdated if only the placement changed and its `node` (None if it has none) satisfies the new one.
    """
    if service.kept_run is not None:
        service = service.as_running
    if task.spec_version == service.spec_version:
        return False
    old, new = revision_of(task).spec, service.spec
    if old is new:
        return False
    if old.endpoint_spec != new.endpoint_spec and comparable_endpoint(old.endpoint_spec) != comparable_endpoint(
        new.endpoint_spec
    ):
        return True
    # only a task that runs may keep a lease that its service has given up: any other would wait for it for ever
    awaits_former_lease = task.status.state < TaskState.RUNNING and FAILOVER.of(old.labels) != FAILOVER.of(new.labels)
    if awaits_former_lease or differ_by_labels(old, new):
        return True
    if old.task_template == new.task_template:
        return False
    was, now = comparable_template(old.task_template), comparable_template(new.task_template)
    if was == now:
        # `restart: always` equals the default, but not for a task that may finish
        return task.status.lifetime == Lifetime.MAY_FINISH and new.task_template.restart_policy is not None
    placement = now.placement or Placement()
    return node is None or replace(was, placement=now.placement) != now or not _fits(placement, node)
