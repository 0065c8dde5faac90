"""Decides from the counts of all gateways whose requests fail, or are slow. Pure.

A streak is a time in which enough of a route's requests were bad. The same rules serve for errors and for slowness.

A busy site always has a few errors, and a quiet one may get three requests in an hour, so neither a count nor a share
is enough. For example, a single failed request begins a streak, but is never reported. If every request fails for as
long as `--notify-after`, and there were at least three, the streak "has lasted" and people are told. That streak ends
when requests succeed again, not when visitors give up.

The leader calls `next_streaks` after each round of checks, and `plan_failing_routes` says which streaks to store.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from functools import cache

from shoal.core.paths.reports import nodes_that_still_reach
from shoal.core.settings.service import ERROR_SHARE
from shoal.core.status.notifications.waits import Waits, waits_of
from shoal.core.status.planned import has_planned_work
from shoal.core.tasks.container_config import task_name
from shoal.core.tasks.silent_nodes import is_silent
from shoal.core.view import SwarmView
from shoal.lib.units import SECOND_NS
from shoal.model.actions import Action
from shoal.model.base import Struct, replace
from shoal.model.monitoring import RouteCount
from shoal.model.objects import node_name
from shoal.model.records import RecordKind

# One error at night alarms nobody. It takes more if most requests succeed.
MIN_FAILED_REQUESTS, MIN_FAILED_BESIDE_ANSWERS = 3, 10
SLOW_SHARE = 0.5
# of the errors, for a task to be named
CULPRIT_SHARE = 0.8
# A streak is over after so many requests that, at its rate, this number of them would have failed.
MISSED_FAILURES = 7
# failures that are further apart are unrelated
MAX_GAP_NS = 3600 * SECOND_NS
# how old the stored counts of a streak that goes on may be
MAX_STORED_AGE_NS = 15 * SECOND_NS


class FailingRoute(Struct):
    """`has_lasted`: requests have failed for long enough to tell people.

    `failed` of the `requests` from `since_ns` to `last_ns` have, most of them at `task_id` if that is set.
    """

    service_id: str
    spec_version: int
    since_ns: int
    has_lasted: bool = False
    last_ns: int = 0
    failed: int = MIN_FAILED_REQUESTS
    requests: int = MIN_FAILED_REQUESTS
    task_id: str = ""

    @property
    def is_mostly_failing(self) -> bool:
        return 2 * self.failed > self.requests

    @property
    def has_enough(self) -> bool:
        return self.failed >= (MIN_FAILED_REQUESTS if self.is_mostly_failing else MIN_FAILED_BESIDE_ANSWERS)


class Tally(Struct):
    """Requests of a route on all nodes; also by task, from the nodes that had errors."""

    requests: int = 0
    failed: int = 0
    task_requests: Mapping[str, int] = {}
    task_errors: Mapping[str, int] = {}

    def plus(self, count: RouteCount) -> Tally:
        tasks = count.tasks.items()
        return Tally(
            requests=self.requests + count.answered + count.failed,
            failed=self.failed + count.failed,
            task_requests=Counter(self.task_requests) + Counter({id_: of_task.requests for id_, of_task in tasks}),
            task_errors=Counter(self.task_errors) + Counter({id_: of_task.errors for id_, of_task in tasks}),
        )

    def is_bad(self, share: float) -> bool:
        """Among many replicas, one that fails most of its requests stays below the share."""
        has_bad_task = any(
            errors >= MIN_FAILED_REQUESTS and 2 * errors > self.task_requests.get(task_id, 0)
            for task_id, errors in self.task_errors.items()
        )
        return has_bad_task or self.failed >= max(1, share * self.requests)


class Streak(Struct):
    """Only kept in the leader's memory.

    Attributes:
        since_last: the requests after its last bad check, which become part of it if they add up to be bad.
        unplanned_ns: how much of its time no planned work explains.
        is_unbroken: every check with requests was bad.
        is_over: it stays for one round, so that its last counts are stored.
    """

    route: FailingRoute
    since_last: Tally = Tally()
    task_errors: Mapping[str, int] = {}
    unplanned_ns: int = 0
    is_unbroken: bool = True
    is_over: bool = False


# by address
FAILING_ROUTES = RecordKind("failing-route", FailingRoute)
SLOW_ROUTES = RecordKind("slow-route", FailingRoute)


def stored_streaks(
    view: SwarmView, now_ns: int, records: RecordKind[FailingRoute] = FAILING_ROUTES
) -> dict[str, Streak]:
    """Return the streaks with which a new leader continues."""
    stored = records.all(view).items()
    return {address: Streak(route=replace(route, last_ns=route.last_ns or now_ns)) for address, route in stored}


def slow_counts(counts: Iterable[RouteCount]) -> list[RouteCount]:
    """Return counts in which the slow responses are the failed ones."""
    return [
        RouteCount(
            service_id=count.service_id, address=count.address, answered=count.timed - count.slow, failed=count.slow
        )
        for count in counts
    ]


def unknown_routes(
    view: SwarmView, last_counts: Mapping[str, Iterable[RouteCount]], heard_ids: Collection[str]
) -> set[str]:
    """Return the routes that last failed at a gateway which no longer reports, although its host may have visitors."""
    addresses = set()
    for node_id, counts in last_counts.items():
        node = view.node(node_id)
        if node is None or node_id in heard_ids:
            continue
        if not is_silent(node) or nodes_that_still_reach(view, node):
            addresses |= {count.address for count in counts if count.failed}
    return addresses


def next_streaks(
    view: SwarmView,
    streaks: Mapping[str, Streak],
    counts: Iterable[RouteCount],
    now_ns: int,
    clock_speed: float = 1.0,
    share: float = 0.0,
    unknown: Collection[str] = (),
) -> dict[str, Streak]:
    """Add the nodes' counts of one round of checks.

    `share`: of bad requests; by default that of each service. `unknown`: routes whose streaks can't end now.
    """
    result = _with_counts(view, streaks, counts, now_ns)
    waits = waits_of(view)
    is_planned = cache(lambda: has_planned_work(view))
    for address, before in tuple(result.items()):
        service = view.service(before.route.service_id)
        streak = before
        own_share = share or ERROR_SHARE.of(service.spec.labels if service else {}) / 100
        if streak.since_last.is_bad(own_share):
            streak = _continued(streak, now_ns, is_planned=is_planned())
            if _has_lasted(streak, waits, clock_speed):
                streak = replace(streak, route=replace(streak.route, has_lasted=True))
        if not streak.route.failed:
            del result[address]
            continue
        # a new spec may be the repair, so it isn't blamed for the failures before it
        is_changed = service is None or service.spec_version != streak.route.spec_version
        has_ended = address not in unknown and _has_ended(streak, own_share, waits, now_ns)
        result[address] = replace(streak, is_over=is_changed or has_ended)
    return result


def _with_counts(
    view: SwarmView, streaks: Mapping[str, Streak], counts: Iterable[RouteCount], now_ns: int
) -> dict[str, Streak]:
    """Add the counts to `since_last` of each streak, and begin a streak for each route with its first failures."""
    # the failure that has waited longest comes first, since it dates a new streak
    counts = sorted(counts, key=lambda count: (not count.failed, -count.waited_seconds))
    failed = Counter[str]()
    for count in counts:
        failed[count.address] += count.failed
    result = {
        address: replace(streak, is_unbroken=streak.is_unbroken and not streak.since_last.requests)
        for address, streak in streaks.items()
        if not streak.is_over and not _were_isolated_errors(streak, failed[address])
    }
    for count in counts:
        if count.failed and count.address not in result and (service := view.service(count.service_id)) is not None:
            since_ns = now_ns - round(count.waited_seconds * SECOND_NS)
            route = FailingRoute(
                service_id=service.id,
                spec_version=service.spec_version,
                since_ns=since_ns,
                last_ns=since_ns,
                failed=0,
                requests=0,
            )
            result[count.address] = Streak(route=route)
        streak = result.get(count.address)
        if streak is not None:
            result[count.address] = replace(streak, since_last=streak.since_last.plus(count))
    return result


def _were_isolated_errors(streak: Streak, now_failed: int) -> bool:
    """Whether an outage begins now, which a few errors some time ago must not date back."""
    has_paused = streak.since_last.requests > 0
    return has_paused and not streak.route.has_enough and now_failed > max(streak.route.failed, MIN_FAILED_REQUESTS)


def _continued(streak: Streak, now_ns: int, *, is_planned: bool) -> Streak:
    """Make the requests since the last bad check part of the streak."""
    route, added = streak.route, streak.since_last
    errors = Counter(streak.task_errors) + Counter(added.task_errors)
    failed = route.failed + added.failed
    culprit = next((task_id for task_id, count in errors.items() if count >= CULPRIT_SHARE * failed), "")
    return Streak(
        route=replace(route, last_ns=now_ns, failed=failed, requests=route.requests + added.requests, task_id=culprit),
        task_errors=errors,
        is_unbroken=streak.is_unbroken,
        unplanned_ns=streak.unplanned_ns + (0 if is_planned else now_ns - route.last_ns),
    )


def _has_lasted(streak: Streak, waits: Waits, clock_speed: float) -> bool:
    """Whether a streak is long enough, and has enough failures, to tell people."""
    route = streak.route
    is_long = streak.unplanned_ns >= waits.after_ns * clock_speed or route.last_ns - route.since_ns >= waits.planned_ns
    if streak.is_unbroken:
        return is_long and route.has_enough
    return is_long and route.failed >= MIN_FAILED_BESIDE_ANSWERS


def _has_ended(streak: Streak, share: float, waits: Waits, now_ns: int) -> bool:
    """Whether a route has recovered. The fewer good requests show that, the longer it must go without a bad check."""
    route, later, quiet_ns = streak.route, streak.since_last, now_ns - streak.route.last_ns
    if route.has_lasted and route.is_mostly_failing:
        # that nobody asks repairs nothing
        return later.requests > 0
    has_missed_many = later.requests * route.failed >= MISSED_FAILURES * route.requests
    if has_missed_many and later.failed <= later.requests * share / 2:
        return quiet_ns >= waits.after_ns // 2
    is_doubtful = has_missed_many or (later.requests > 0 and not route.has_lasted)
    if is_doubtful:
        return quiet_ns >= 5 * waits.after_ns
    return quiet_ns >= MAX_GAP_NS


def plan_failing_routes(view: SwarmView, streaks: Mapping[str, Streak], now_ns: int) -> list[Action]:
    """Store the routes that fail. A short streak counts only while it goes on, since nobody may ask again for hours."""
    recent_ns = now_ns - waits_of(view).overdue_ns

    def is_acute(streak: Streak) -> bool:
        """Whether most requests are failing right now, which `shoal status` shows before anybody is notified."""
        route = streak.route
        goes_on = (
            streak.is_unbroken and not streak.since_last.requests and route.last_ns > max(route.since_ns, recent_ns)
        )
        return route.is_mostly_failing and route.has_enough and goes_on

    return _storing(
        view,
        FAILING_ROUTES,
        {key: streak for key, streak in streaks.items() if streak.route.has_lasted or is_acute(streak)},
    )


def plan_slow_routes(view: SwarmView, streaks: Mapping[str, Streak]) -> list[Action]:
    lasting = {
        key: streak
        for key, streak in streaks.items()
        if streak.route.has_lasted and streak.route.failed >= MIN_FAILED_BESIDE_ANSWERS
    }
    return _storing(view, SLOW_ROUTES, lasting)


def _storing(view: SwarmView, records: RecordKind[FailingRoute], streaks: Mapping[str, Streak]) -> list[Action]:
    """Make the records match these streaks. New counts alone are written only every `MAX_STORED_AGE_NS`."""
    stored = records.all(view)
    wanted = {address: streak.route for address, streak in streaks.items() if not streak.is_over}
    actions = [records.remove(view, address) for address in stored if address not in wanted]
    for address, route in wanted.items():
        old = stored.get(address)
        if old is None or old.has_lasted != route.has_lasted or route.last_ns - old.last_ns >= MAX_STORED_AGE_NS:
            actions.append(records.put(view, address, route))
    return actions


def culprit_text(view: SwarmView, route: FailingRoute) -> str:
    """Name the task that has most of a streak's errors, if its service has others."""
    tasks = {task.id: task for task in view.tasks_of_service(route.service_id)}
    task = tasks.get(route.task_id)
    if task is None or len({other.slot or other.node_id for other in tasks.values()}) == 1:
        return ""
    name = task_name(view.revision_of(task).spec.name, task)
    return f", most of them at task {name} on {node_name(view.node(task.node_id), task.node_id)}"
