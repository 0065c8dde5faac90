"""Turns the counters of one gateway into what has happened to a route's requests since the last check. Pure."""

from __future__ import annotations

from shoal.model.base import Struct, replace
from shoal.model.monitoring import RouteCount
from shoal.model.routes import RouteTiming, RouteTraffic, TaskTraffic

# long polls are answered sooner
MAX_WAIT_SECONDS = 60.0


class Stall(Struct):
    """Requests wait, and no task has begun any answer since the first did. `uncounted`: not yet reported as failed."""

    since_seconds: float
    uncounted: int = 0


def count_requests(
    before: RouteTraffic | None, now: RouteTraffic, stall: Stall | None = None, now_seconds: float = 0.0
) -> tuple[RouteCount, Stall | None]:
    """Return what has happened between two readings of a route's counters, and the stall after them."""
    if before is None or now.requests < before.requests:
        # a new route or process counts from zero
        before = replace(
            now, requests=0, responses={}, task_responses=0, tasks={}, timing=RouteTiming(), odd_requests=0
        )
    ended = {status: max(0, count - before.responses.get(status, 0)) for status, count in now.responses.items()}
    errors = ended.pop("5xx", 0)
    failed = max(0, errors - max(0, now.odd_requests - before.odd_requests))
    count = RouteCount(
        service_id=now.service_id,
        address=now.address,
        # a stream has its response long before it ends
        answered=max(sum(ended.values()), now.task_responses - before.task_responses - errors),
        failed=failed,
        timed=max(0, now.timing.responses - before.timing.responses),
        slow=max(0, now.timing.slow_responses - before.timing.slow_responses),
        tasks=_by_task(before, now) if failed else {},
    )
    in_progress = now.in_progress - now.websockets
    waiting = min(now.requests - before.requests, in_progress)
    has_answers = now.task_responses != before.task_responses or ended.get("2xx")
    if has_answers or not (waiting or (stall and in_progress)):
        return count, None
    stall = stall or Stall(since_seconds=now_seconds)
    # some may have got the gateway's own error by now
    uncounted, waited_seconds = max(0, stall.uncounted + waiting - failed), now_seconds - stall.since_seconds
    if waited_seconds < MAX_WAIT_SECONDS:
        return replace(count, answered=0, waited_seconds=waited_seconds), replace(stall, uncounted=uncounted)
    return replace(count, answered=0, failed=failed + uncounted, waited_seconds=waited_seconds), replace(
        stall, uncounted=0
    )


def _by_task(before: RouteTraffic, now: RouteTraffic) -> dict[str, TaskTraffic]:
    pairs = ((task_id, before.tasks.get(task_id, TaskTraffic()), each) for task_id, each in now.tasks.items())
    return {
        task_id: TaskTraffic(requests=max(0, last.requests - first.requests), errors=max(0, last.errors - first.errors))
        for task_id, first, last in pairs
    }
