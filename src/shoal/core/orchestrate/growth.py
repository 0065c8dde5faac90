"""Chooses what the tasks of new slots are made of."""

from __future__ import annotations

from typing import Any

from shoal.core.orchestrate.blue_green import is_ahead
from shoal.core.orchestrate.phase import is_canary_phase, stands_still
from shoal.core.orchestrate.update_progress import UpdateContext
from shoal.core.services.extensions import AUTOSCALE
from shoal.model.states import TaskState


def fields_of_new_slots(context: UpdateContext) -> dict[str, Any]:
    """Return the fields for `Plan.create`.

    Load is no reason to spread a release that nobody has approved: while an update waits or is paused, a service that
    scales by itself grows with the release that has the traffic.
    """
    service = context.service
    if (
        AUTOSCALE in service.spec.labels
        and not context.rollback
        and (stands_still(service) or is_canary_phase(service))
    ):
        serving = [
            task.spec_version
            for slot in context.slots.values()
            for task in slot.active
            if task.status.state == TaskState.RUNNING and not task.withheld and context.is_dirty(task)
        ]
        if serving:
            return {"spec_version": min(serving)}
    return {"withheld": is_ahead(context)}
