"""Decides from the counts of all gateways whose requests fail. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from shoal.core.status.notifications.waits import waits_of
from shoal.core.status.planned import has_planned_work
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Action
from shoal.model.base import Struct, replace
from shoal.model.monitoring import RouteCount
from shoal.model.records import RecordKind
from shoal.model.routes import RouteTraffic

# one error at night alarms nobody
MIN_FAILED_REQUESTS = 3
# failures that are further apart are unrelated
MAX_GAP_NS = 3600 * SECOND_NS


class FailingRoute(Struct):
    """`has_lasted`: requests have failed for long enough to tell people."""

    service_id: str
    spec_version: int
    since_ns: int
    has_lasted: bool = False


class Streak(Struct):
    """The checks in a row at which most of a route's requests had failed. Only kept in the leader's memory."""

    route: FailingRoute
    last_ns: int
    failed: int = 0
    # how much of its time no planned work explains
    unplanned_ns: int = 0


# by address
FAILING_ROUTES = RecordKind("failing-route", FailingRoute)


def count_requests(before: RouteTraffic | None, now: RouteTraffic) -> RouteCount:
    """Return what has happened on one node between two readings of a route's counters."""
    if before is None or now.requests < before.requests:
        # a new route or process counts from zero
        before = replace(now, requests=0, responses={}, task_responses=0)
    ended = {status: max(0, count - before.responses.get(status, 0)) for status, count in now.responses.items()}
    failed = ended.pop("5xx", 0)
    # a stream has its response long before it ends
    answered = max(sum(ended.values()), now.task_responses - before.task_responses - failed)
    waiting = min(now.requests - before.requests, now.in_progress - now.websockets)
    if waiting and now.task_responses == before.task_responses and not ended.get("2xx"):
        answered, failed = 0, max(failed, waiting)
    return RouteCount(service_id=now.service_id, address=now.address, answered=answered, failed=failed)


def stored_streaks(view: SwarmView, now_ns: int) -> dict[str, Streak]:
    """Return the streaks with which a new leader continues."""
    stored = FAILING_ROUTES.all(view).items()
    return {address: Streak(route=route, last_ns=now_ns, failed=MIN_FAILED_REQUESTS) for address, route in stored}


def next_streaks(
    view: SwarmView, streaks: Mapping[str, Streak], counts: Iterable[RouteCount], now_ns: int, clock_speed: float = 1.0
) -> dict[str, Streak]:
    """Add the nodes' counts of one round of checks."""
    totals: dict[str, RouteCount] = {}
    for each in counts:
        total = totals.get(each.address, RouteCount(service_id="", address=""))
        totals[each.address] = replace(each, answered=total.answered + each.answered, failed=total.failed + each.failed)
    result = {address: streak for address, streak in streaks.items() if _still_counts(view, streak, now_ns)}
    waits = waits_of(view)
    is_planned = any(each.failed > each.answered for each in totals.values()) and has_planned_work(view)
    for address, total in totals.items():
        service, streak = view.service(total.service_id), result.pop(address, None)
        if service is None or total.failed <= total.answered:
            continue
        route = FailingRoute(service_id=service.id, spec_version=service.spec_version, since_ns=now_ns)
        streak = streak or Streak(route=route, last_ns=now_ns)
        unplanned_ns = streak.unplanned_ns + (0 if is_planned else now_ns - streak.last_ns)
        streak = replace(streak, last_ns=now_ns, failed=streak.failed + total.failed, unplanned_ns=unplanned_ns)
        is_long = unplanned_ns >= waits.after_ns * clock_speed or now_ns - streak.route.since_ns >= waits.planned_ns
        if is_long and streak.failed >= MIN_FAILED_REQUESTS:
            streak = replace(streak, route=replace(streak.route, has_lasted=True))
        result[address] = streak
    return result


def _still_counts(view: SwarmView, streak: Streak, now_ns: int) -> bool:
    service = view.service(streak.route.service_id)
    if service is None or service.spec_version != streak.route.spec_version:
        return False
    return streak.route.has_lasted or now_ns - streak.last_ns < MAX_GAP_NS


def plan_failing_routes(view: SwarmView, streaks: Mapping[str, Streak], now_ns: int) -> list[Action]:
    """Store the routes that fail. A short streak counts only while it goes on, since nobody may ask again for hours."""
    stored, recent_ns = FAILING_ROUTES.all(view), now_ns - waits_of(view).overdue_ns
    wanted = {
        address: each.route
        for address, each in streaks.items()
        if each.route.has_lasted
        or (each.failed >= MIN_FAILED_REQUESTS and each.last_ns > max(each.route.since_ns, recent_ns))
    }
    actions = [FAILING_ROUTES.remove(view, address) for address in stored if address not in wanted]
    return actions + [FAILING_ROUTES.put(view, key, route) for key, route in wanted.items() if stored.get(key) != route]
