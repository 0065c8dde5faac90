"""Merges the nodes' logs of requests into the reply of `GET /shoal/routes/logs`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping

from shoal.core.tasks.container_config import task_name
from shoal.lib.json_types import Json
from shoal.model.objects import Task, node_name
from shoal.model.routes import LoggedRequest, RouteLogRead
from shoal.store.view import View

MAX_COMMONEST = 5
# by HAProxy's termination state
_CAUSES = {
    "CH": "the client gave up",
    "SC": "no task accepted the connection",
    "sC": "no task accepted the connection",
    "SH": "the task closed the connection",
    "sH": "the task didn't answer",
    "PH": "the task's answer was invalid",
}


def route_log_view(view: View, by_node: Mapping[str, RouteLogRead], tail: int) -> Json:
    logs = by_node.values()
    lines = sorted(
        ((each, node_id) for node_id, log in by_node.items() for each in log.requests), key=lambda line: line[0].time
    )
    return {
        "Requests": [_request_view(view, *line) for line in lines[max(0, len(lines) - tail) :]],
        "Total": sum(log.total for log in logs),
        "Paths": dict(_commonest(log.paths for log in logs)),
        "Tasks": {_name_of(view, task_id): count for task_id, count in _commonest(log.tasks for log in logs)},
        "Clients": len({client for log in logs for client in log.clients}),
        "Missing": sorted(node_name(node, node.id) for node in view.nodes() if node.id not in by_node),
    }


def _commonest(counts: Iterable[Mapping[str, int]]) -> list[tuple[str, int]]:
    return sum(map(Counter, counts), Counter[str]()).most_common(MAX_COMMONEST)


def _name_of(view: View, task_id: str) -> str:
    task = view.get(Task, task_id)
    return task_id if task is None else task_name(view.revision_of(task).spec.name, task)


def _request_view(view: View, request: LoggedRequest, node_id: str) -> Json:
    return {
        "Time": request.time,
        "Node": node_name(view.node(node_id), node_id),
        "Status": request.status,
        "Method": request.method,
        "Host": request.host,
        "Path": request.path,
        "Milliseconds": request.milliseconds,
        "Service": request.service,
        "Task": _name_of(view, request.task_id),
        "Client": request.client.strip("-"),
        "Cause": _CAUSES.get(request.ended, ""),
        "Count": request.count,
    }
