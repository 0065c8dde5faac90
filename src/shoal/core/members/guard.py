"""Keeps the majority of a service's members during one plan of the orchestrator."""

from __future__ import annotations

from shoal.core.members.quorum import interrupting, reason_to_keep
from shoal.core.view import SwarmView
from shoal.model.actions import Action, PatchTask
from shoal.model.objects import Service, Task
from shoal.model.states import Availability, TaskState


class MajorityGuard:
    """Remembers which members the plan stops, and which it would like to stop but must keep."""

    def __init__(self, view: SwarmView, service: Service) -> None:
        self._view = view
        self._service = service
        self._stopped: dict[str, Task] = {}
        self.kept: dict[str, str] = {}

    def keeps(self, task: Task) -> bool:
        """Whether a task that the plan wants to stop has to stay for now."""
        leaving = [other.slot for other in self._stopped.values()]
        if task.id not in self._stopped and (reason := reason_to_keep(self._view, task, leaving)):
            self.kept[task.id] = reason
        return task.id in self.kept

    def note_stop(self, task: Task) -> None:
        if task.is_wanted and task.status.state == TaskState.RUNNING:
            self._stopped[task.id] = task
            self.kept.pop(task.id, None)

    def actions(self) -> list[Action]:
        """Return what goes into the same entry as the plan. `service ps` and the findings show why a task is kept."""
        for task in self._view.tasks_of_service(self._service.id):
            # it waits for the move of its volumes, which asks the same
            if (node := self._view.node(task.node_id)) is not None and node.spec.availability == Availability.DRAIN:
                self.keeps(task)
        reasons = ((task, self.kept.get(task.id, "")) for task in self._view.tasks_of_service(self._service.id))
        patches = (PatchTask(id=task.id, kept_because=why) for task, why in reasons if why != task.kept_because)
        return [*interrupting(self._view, self._stopped.values()), *patches]
