"""A plan: the changes to store, when to plan again, and the reasons."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from shoal.core.members.guard import MajorityGuard
from shoal.model.actions import Action, Create, PatchTask
from shoal.model.objects import Service, Task, TaskStatus
from shoal.model.states import TaskState

NewId = Callable[[], str]
# Slots filled by one plan. The new tasks cause the next plan, which sees whether the service still wants more.
MAX_NEW_SLOTS = 2000


class Plan:
    """Collects actions and their reasons, and the earliest time at which to plan again.

    `depends_on_progress`: whether the next plan may differ after a task was prepared or has started. `guard`: for a
    service with members.
    """

    def __init__(self, guard: MajorityGuard | None = None) -> None:
        self.guard = guard
        self.actions: list[Action] = []
        self.wake_at_ns: int | None = None
        self.why: list[str] = []
        self.depends_on_progress = True
        self.created_places: set[int | str] = set()
        self._ended: set[str] = set()

    def add(self, action: Action, why: str) -> None:
        """Add an action and its reason."""
        self.actions.append(action)
        self.why.append(why)

    def replace_all(self, action: Action, why: str) -> None:
        """Discard everything else: `action` changes what the other decisions were based on, so planning starts over."""
        self.actions, self.why, self.wake_at_ns = [action], [why], None

    def wake(self, at_ns: int) -> None:
        """Plan again at `at_ns` at the latest."""
        if self.wake_at_ns is None or at_ns < self.wake_at_ns:
            self.wake_at_ns = at_ns

    def wait_until(self, at_ns: int, now_ns: int) -> bool:
        """Plan again at a time that lies ahead. Returns whether the wait is over."""
        if at_ns > now_ns:
            self.wake(at_ns)
        return at_ns <= now_ns

    def stop(self, tasks: Iterable[Task], why: str) -> None:
        for task in tasks:
            self.desire(task, TaskState.SHUTDOWN, why)

    def desire(self, task: Task, state: TaskState, why: str) -> None:
        """Raise the desired state of a task, unless it has that state or a later one."""
        if task.desired_state < state:
            if state > TaskState.COMPLETE:
                self._ended.add(task.id)
                if self.guard is not None:
                    self.guard.note_stop(task)
            self.add(PatchTask(id=task.id, desired_state=state), f"{task_label(task)}: {state.word}, {why}")

    def must_keep(self, task: Task) -> bool:
        """Whether a task that is due to stop has to stay for its quorum."""
        return self.guard is not None and self.guard.keeps(task)

    def is_wanted(self, task: Task) -> bool:
        """Whether a task should run, according to the store and to this plan so far."""
        return task.is_wanted and task.id not in self._ended

    def create(
        self,
        service: Service,
        new_id: NewId,
        now_ns: int,
        desired: TaskState,
        why: str,
        slot: int = 0,
        node_id: str = "",
        **more: Any,
    ) -> None:
        """Create a task of the service's current revision in a slot, or on a node for global services.

        `more`: additional fields of the task; another `spec_version` selects another revision.
        """
        fields = {
            "spec_version": service.spec_version,
            "job_iteration": service.job_status.iteration if service.job_status else None,
            **more,
        }
        task = new_task(
            new_id(), now_ns, service_id=service.id, slot=slot, node_id=node_id, desired_state=desired, **fields
        )
        self.created_places.add(node_id or slot)
        self.add(Create(object=task), f"{task_label(task)}: new, {why}")


def new_task(task_id: str, now_ns: int, **fields: Any) -> Task:
    """Return a new task; `fields` say what it belongs to and its desired state."""
    status = TaskStatus(state=TaskState.NEW, timestamp_ns=now_ns, applied_at_ns=now_ns, message="created")
    return Task(id=task_id, status=status, **fields)


def map_new_tasks(actions: Iterable[Action], change: Callable[[Task], Task]) -> list[Action]:
    """Return `actions` with `change` applied to the tasks that they create."""
    return [
        Create(object=change(each.object)) if isinstance(each, Create) and isinstance(each.object, Task) else each
        for each in actions
    ]


def goal_of(service: Service) -> TaskState:
    """Return the final desired state of a service's tasks: to run, or for a job, to complete."""
    return TaskState.RUNNING if service.job_status is None else TaskState.COMPLETE


def task_label(task: Task) -> str:
    """Return the label of a task used in reasons."""
    return f"slot {task.slot}" if task.slot or not task.node_id else f"node {task.node_id}"
