"""Finds gateways whose reports of hanging tasks are outdated, because the requests now go to other gateways. Pure.

Only a request shows a gateway that a task has recovered, and one that has lost the floating address gets none.
While nobody visits a route at all, the report stands: nothing says that the task works.

For example, gateway A reports that web.1 hangs, and the address moves to B. Once B has answered enough requests for
that route and `HANDOVER_SECONDS` have passed, A is told to forget its report.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from shoal.core.routes.task_load import MIN_OWED_BESIDE_ANSWERS, REPORT_AFTER_SECONDS
from shoal.core.status.reports import NODE_PROBLEMS
from shoal.core.view import SwarmView
from shoal.model.base import Struct
from shoal.model.monitoring import HANGING_TASK, RouteCount

# after these, the other gateways have reported a task that still hangs, so that its alert has no gap
ANSWERS_PER_TASK = MIN_OWED_BESIDE_ANSWERS
HANDOVER_SECONDS = 2 * REPORT_AFTER_SECONDS


class Bypass(Struct):
    """The answers that other gateways have given for a route since this one last had a request for it."""

    answers: int = 0
    enough_since_seconds: float | None = None


# by the id of a node that reports hanging tasks, and the address of a route
Bypasses = Mapping[str, Mapping[str, Bypass]]


def next_bypasses(
    view: SwarmView, before: Bypasses, counts: Mapping[str, Sequence[RouteCount]], now_seconds: float
) -> Bypasses:
    """Add a round of the nodes' counts."""
    reporting = [
        node_id
        for node_id, report in NODE_PROBLEMS.all(view).items()
        if any(problem.kind == HANGING_TASK for problem in report.problems)
    ]
    if not reporting:
        return {}
    answers: Counter[tuple[str, str]] = Counter()
    for counts_of_node in counts.values():
        for count in counts_of_node:
            answers[count.service_id, count.address] += count.answered

    def bypasses_of(node_id: str) -> dict[str, Bypass]:
        bypasses = dict(before.get(node_id, {}))
        for (service_id, address), more in answers.items():
            bypass = bypasses.get(address, Bypass())
            if bypass.enough_since_seconds is None:
                total = bypass.answers + more
                needed = ANSWERS_PER_TASK * sum(task.is_wanted for task in view.tasks_of_service(service_id))
                bypasses[address] = Bypass(answers=total, enough_since_seconds=now_seconds if total >= needed else None)
        visited = {count.address for count in counts.get(node_id, ())}
        return {address: bypass for address, bypass in bypasses.items() if address not in visited}

    return {node_id: bypasses_of(node_id) for node_id in reporting}


def routes_served_elsewhere(bypasses: Bypasses, node_id: str, now_seconds: float) -> tuple[str, ...]:
    """Return the addresses of the routes whose hanging tasks this node's gateway should forget."""
    return tuple(
        address
        for address, bypass in bypasses.get(node_id, {}).items()
        if bypass.enough_since_seconds is not None and now_seconds - bypass.enough_since_seconds >= HANDOVER_SECONDS
    )
