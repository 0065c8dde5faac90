"""Chooses the revision of tasks that are no step of an update: restarts, and those of new slots.

Only the update itself spreads a release that has failed or is still on trial.
"""

from __future__ import annotations

from functools import cached_property
from typing import Any

from shoal.core.orchestrate.blue_green import is_ahead
from shoal.core.orchestrate.phase import awaits_promotion, is_canary_phase, is_under_way, stands_still, withholds
from shoal.core.orchestrate.slots import Slot, meets_constraints
from shoal.core.orchestrate.trial import has_passed
from shoal.core.orchestrate.update_progress import UpdateContext
from shoal.model.objects import Task
from shoal.model.states import TaskState


class Containment:
    """Decides for one plan of a service."""

    def __init__(self, context: UpdateContext) -> None:
        self._context = context
        self._service = context.service

    def keeps_revision(self, outdated: Task) -> bool:
        """Whether the replacement of an outdated task has the same revision."""
        if outdated.withheld or not self._may_run(outdated, "" if outdated.slot else outdated.node_id):
            return False
        if self._context.rollback and stands_still(self._service) and self._has_passed(outdated):
            # what it was to return to has failed, and this worked
            return True
        return withholds(self._service) or self._is_release_in_doubt

    def fields_of_new_slot(self, node_id: str = "") -> dict[str, Any]:
        """Return the fields for `Plan.create`. `node_id`: the slot, if the service is global."""
        example = self._outdated_example
        if example is not None and self._may_run(example, node_id):
            return {"spec_version": example.spec_version}
        return {"withheld": is_ahead(self._context)}

    def task_to_restore(self, slot: Slot) -> Task | None:
        """Return the outdated task that a slot gets back after its update has failed, if any.

        With stop-first, a release that has started keeps the slot: it may have changed the data.
        """
        context = self._context
        if not stands_still(self._service) or context.rollback or awaits_promotion(self._service):
            return None
        if slot.is_running or any(map(context.is_dirty, slot.active)):
            return None
        old = next((task for task in reversed(slot.tasks) if context.is_dirty(task) and self._has_passed(task)), None)
        if old is None or context.is_dirty(slot.latest) or not self.keeps_revision(old):
            return None
        later = slot.tasks[slot.tasks.index(old) + 1 :]
        if any(map(self._has_passed, later)):
            return None
        return old if context.config.order == "start-first" or not any(map(_may_have_started, later)) else None

    @cached_property
    def _is_release_in_doubt(self) -> bool:
        context, service = self._context, self._service
        if context.rollback:
            return False
        if stands_still(service) or is_canary_phase(service):
            return True
        slots = context.slots.values() if is_under_way(service) else ()
        new = [task for slot in slots for task in slot.tasks if not context.is_dirty(task)]
        return bool(new) and not any(map(context.is_proof, new))

    @cached_property
    def _outdated_example(self) -> Task | None:
        """A task of the release that the slots had before the one in doubt, if possible a running one."""
        context = self._context
        slots = (*context.slots.values(), *context.resting.values()) if self._is_release_in_doubt else ()
        tasks = (task for slot in slots for task in slot.active or [slot.latest])
        outdated = (task for task in tasks if not task.withheld and context.is_dirty(task))
        return min(outdated, key=lambda task: (task.status.state != TaskState.RUNNING, task.spec_version), default=None)

    def _has_passed(self, task: Task) -> bool:
        return has_passed(task, self._service.spec, self._context.config.monitor, self._context.now_ns)

    def _may_run(self, task: Task, node_id: str) -> bool:
        node = self._context.nodes.get(node_id)
        return node is None or meets_constraints(task, node, self._context.revision_of)


def _may_have_started(task: Task) -> bool:
    return task.status.state != TaskState.REJECTED and task.status.state >= TaskState.ASSIGNED and bool(task.node_id)
