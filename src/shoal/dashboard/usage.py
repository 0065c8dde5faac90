"""What a service uses: the past that the nodes keep, or from a manager that lacks it, the present of some tasks."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial
from http import HTTPStatus

from shoal.client.connection import Client, RemoteError
from shoal.dashboard.swarm_feed import SwarmFeed
from shoal.lib.json_types import Json
from shoal.lib.supervise import gather
from shoal.lib.units import parse_time_ns

# containers whose usage is measured at the same time
MAX_MEASURED = 20


async def service_usage(feed: SwarmFeed, service_id: str, task_ids: Sequence[str], hours: str | None = None) -> Json:
    """Return what `GET /shoal/services/{id}/usage` does. `task_ids`: those that run."""
    try:
        found: Json = await feed.ask(lambda client: client.get(f"/shoal/services/{service_id}/usage", {"hours": hours}))
    except RemoteError as error:
        if error.http_status != HTTPStatus.NOT_FOUND:
            raise
    else:
        return found
    measured = await gather(*(feed.ask(partial(_measure, task_id=each)) for each in task_ids[:MAX_MEASURED]))
    samples = [each for each in measured if each is not None]
    now = {"Time": int(time.time()), "CPU": sum(cpu for cpu, _ in samples), "Memory": sum(size for _, size in samples)}
    return {"Now": now, "Past": [], "Period": 0, "Missing": [], "Unmeasured": len(task_ids) - len(samples)}


def _measure(client: Client, task_id: str) -> tuple[float, int] | None:
    """Return the cores and the bytes that a task uses. The daemon takes two samples for it."""
    try:
        stats = client.get(f"/containers/{task_id}/stats", {"stream": False})
        after, before = (stats[key]["cpu_usage"]["total_usage"] for key in ("cpu_stats", "precpu_stats"))
        apart_ns = parse_time_ns(stats["read"]) - parse_time_ns(stats["preread"])
        return (after - before) / max(apart_ns, 1), stats["memory_stats"].get("usage", 0)
    except (RemoteError, KeyError, ValueError):
        # it has ended meanwhile
        return None
