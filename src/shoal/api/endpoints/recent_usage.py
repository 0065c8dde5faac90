"""What services and nodes use now, and have used in the last `hours`, up to a week. Extensions of Docker's API.

The nodes keep it, and are asked for each request. Handlers import what only they need.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from aiohttp import web

from shoal.api.node_queries import query_nodes
from shoal.api.requests import flag, read_object, read_view, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.core.settings.service import is_routed
from shoal.core.usage.hour import PERIOD_SECONDS
from shoal.core.usage.periods import LONG_PERIOD_SECONDS, WEEK_SECONDS
from shoal.errors import InvalidArgument
from shoal.lib.json_types import Json
from shoal.manager.lookup import find_node, find_service
from shoal.model.objects import Node, node_name
from shoal.model.status.usage import ReadUsage, UsagePoint, UsageRead
from shoal.model.tokens import ADMIN, VIEW

RESPONSE_TIMEOUT_SECONDS = 3.0


async def of_service(request: web.Request) -> web.Response:
    """Return the sums over all nodes, and the names of those that are missing from them."""
    from shoal.core.usage.totals import nodes_of_service, past_of_service, total

    view, service = await read_object(request, find_service)
    requested, needed = nodes_of_service(view, service)
    call = ReadUsage(service_id=service.id, with_past=True, past_seconds=_past_seconds(request))
    responses = await _read_nodes(request, requested, call)
    summed = UsageRead(
        now=total(each.now for each in responses.values()),
        past=tuple(past_of_service(view, {node_id: each.past for node_id, each in responses.items()}, needed)),
        period_seconds=_period_seconds(call),
    )
    missing = sorted(node_name(view.node(node_id), node_id) for node_id in needed - responses.keys())
    return json_response(_usage_view(summed) | {"Missing": missing, "HasRoutes": is_routed(service.spec.labels)})


async def of_nodes(request: web.Request) -> web.Response:
    """Return the usage of the hosts named by `node`, by id; those that don't answer are left out."""
    from shoal.core.usage.totals import MAX_NODES_QUERIED

    view, references = await read_view(request), request.query.getall("node", ())
    if not 0 < len(references) <= MAX_NODES_QUERIED:
        raise InvalidArgument(f"node: name between 1 and {MAX_NODES_QUERIED} nodes")
    nodes = [find_node(view, each) for each in references]
    responses = await _read_nodes(
        request, nodes, ReadUsage(with_past=flag(request, "past"), past_seconds=_past_seconds(request))
    )
    return json_response(
        {
            node_id: _usage_view(usage)
            | {"Disks": [{"Path": each.path, "Used": each.used_bytes, "Free": each.free_bytes} for each in usage.disks]}
            for node_id, usage in responses.items()
        }
    )


def _past_seconds(request: web.Request) -> int:
    """Return `ReadUsage.past_seconds`. Raises InvalidArgument."""
    hours = request.query.get("hours", "1")
    if not re.fullmatch("[0-9]{1,3}", hours) or not 0 < int(hours) * 3600 <= WEEK_SECONDS:
        raise InvalidArgument(f"hours: give a number from 1 to {WEEK_SECONDS // 3600}")
    return int(hours) * 3600 if int(hours) > 1 else 0


def _period_seconds(call: ReadUsage) -> int:
    return LONG_PERIOD_SECONDS if call.past_seconds else PERIOD_SECONDS


async def _read_nodes(request: web.Request, nodes: Iterable[Node], call: ReadUsage) -> dict[str, UsageRead]:
    """Return the answers that arrive in time."""
    remote = require_manager(request).remote_containers
    return await query_nodes(nodes, lambda node_id: remote.request(node_id, call), RESPONSE_TIMEOUT_SECONDS)


def _usage_view(usage: UsageRead) -> Json:
    return {
        "Now": _point_view(usage.now),
        "Period": usage.period_seconds,
        "Past": [_point_view(each) for each in usage.past],
    }


def _point_view(point: UsagePoint) -> Json:
    return {
        "Time": point.at_seconds,
        "CPU": round(point.cpu_cores, 5),
        "Memory": point.memory_bytes,
        "Requests": round(point.requests, 3),
        "Errors": round(point.errors, 3),
        "ResponseSeconds": None if point.response_seconds is None else round(point.response_seconds, 4),
        "PeakMemory": point.peak_memory_bytes or point.memory_bytes,
        "Incomplete": point.is_incomplete,
    }


ROUTES = (
    Route("GET", "/shoal/services/{id}/usage", of_service, VIEW),
    Route("GET", "/shoal/nodes/usage", of_nodes, ADMIN),
)
