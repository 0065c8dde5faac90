"""What services and nodes use now, and have used in the last hour. Extensions of Docker's API.

The nodes keep it, and are asked for each request. Handlers import what only they need.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from aiohttp import web

from shoal.api.requests import flag, read_object, read_view, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.core.tasks.reachability import is_down
from shoal.core.usage.hour import PERIOD_SECONDS
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.json_types import Json
from shoal.lib.supervise import gather
from shoal.manager.lookup import find_node, find_service
from shoal.model.objects import Node, node_name
from shoal.model.tokens import ADMIN, VIEW
from shoal.model.usage import ReadUsage, UsagePoint, UsageRead

MAX_REQUESTS_AT_ONCE = 25
RESPONSE_TIMEOUT_SECONDS = 3.0


async def of_service(request: web.Request) -> web.Response:
    """Return the sums over all nodes, and the names of those that are missing from them."""
    from shoal.core.usage.totals import nodes_of_service, total, totals_by_time

    view, service = await read_object(request, find_service)
    requested, needed = nodes_of_service(view, service)
    responses = await _read_nodes(request, requested, ReadUsage(service_id=service.id, with_past=True))
    summed = UsageRead(
        now=total(each.now for each in responses.values()),
        past=tuple(totals_by_time(point for each in responses.values() for point in each.past)),
    )
    missing = sorted(node_name(view.node(node_id), node_id) for node_id in needed - responses.keys())
    return json_response(_usage_view(summed) | {"Missing": missing})


async def of_nodes(request: web.Request) -> web.Response:
    """Return the usage of the hosts named by `node`, by id; those that don't answer are left out."""
    from shoal.core.usage.totals import MAX_NODES_QUERIED

    view, references = await read_view(request), request.query.getall("node", ())
    if not 0 < len(references) <= MAX_NODES_QUERIED:
        raise InvalidArgument(f"node: name between 1 and {MAX_NODES_QUERIED} nodes")
    nodes = [find_node(view, each) for each in references]
    responses = await _read_nodes(request, nodes, ReadUsage(with_past=flag(request, "past")))
    return json_response(
        {
            node_id: _usage_view(usage)
            | {"Disks": [{"Path": each.path, "Used": each.used_bytes, "Free": each.free_bytes} for each in usage.disks]}
            for node_id, usage in responses.items()
        }
    )


async def _read_nodes(request: web.Request, nodes: Iterable[Node], call: ReadUsage) -> dict[str, UsageRead]:
    """Return the answers that arrive in time. A node of an earlier release gives none."""
    remote, turns = require_manager(request).remote_containers, asyncio.Semaphore(MAX_REQUESTS_AT_ONCE)
    responses: dict[str, UsageRead] = {}

    async def read(node_id: str) -> None:
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS), turns:
                responses[node_id] = await remote.read_usage(node_id, call)
        except (ShoalError, TimeoutError):
            return

    await gather(*(read(node.id) for node in nodes if not is_down(node)))
    return responses


def _usage_view(usage: UsageRead) -> Json:
    return {"Now": _point_view(usage.now), "Period": PERIOD_SECONDS, "Past": [_point_view(each) for each in usage.past]}


def _point_view(point: UsagePoint) -> Json:
    return {
        "Time": point.at_seconds,
        "CPU": round(point.cpu_cores, 5),
        "Memory": point.memory_bytes,
        "Requests": round(point.requests, 3),
        "Errors": round(point.errors, 3),
    }


ROUTES = (
    Route("GET", "/shoal/services/{id}/usage", of_service, VIEW),
    Route("GET", "/shoal/nodes/usage", of_nodes, ADMIN),
)
