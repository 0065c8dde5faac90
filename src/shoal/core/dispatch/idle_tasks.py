"""Says why running tasks get no traffic, for lists of tasks. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.dispatch.traffic import traffic_of
from shoal.core.dispatch.traffic_reasons import Reason
from shoal.core.services.kinds import has_clients
from shoal.core.view import SwarmView
from shoal.model.states import TaskState

# a task's state shows these already
_EVIDENT = (Reason.NOT_READY, Reason.STOPPING)


def reasons_for_no_traffic(view: SwarmView, service_ids: Iterable[str]) -> dict[str, Reason]:
    """Return them by the tasks' ids. A service with a route or a published port is judged as its visitors see it."""
    found = {}
    for service in filter(None, map(view.service, service_ids)):
        has_visitors = has_clients(service.spec)
        if not has_visitors and not service.spec.task_template.networks:
            continue
        for each in traffic_of(view, service.id, is_internal=not has_visitors):
            if each.task.status.state == TaskState.RUNNING and not each.serves and each.reason not in _EVIDENT:
                found[each.task.id] = each.reason
    return found
