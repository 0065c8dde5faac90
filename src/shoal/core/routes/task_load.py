"""Judges a gateway's counters: which tasks leave requests unanswered, and which routes need their far tasks. Pure.

A task that hangs while others answer gets next to no requests.

Each gateway decides from its own counters, so this needs no leader.
A task is only compared with the others of its route: requests that take long everywhere, like long polls, are no fault.
Failed connections count too, because a frozen server accepts none once its queue is full.
"""

from __future__ import annotations

from collections.abc import Mapping

from shoal.model.base import Struct, replace
from shoal.model.routes import FULL_WEIGHT, GatewayState, HttpRoute, TaskTraffic

# the unanswered requests that make a task suspect, if it answers none and if it answers some
MIN_OWED, MIN_OWED_BESIDE_ANSWERS = 3, 10
# A task keeps up while it owes less than one in so many answers. One that hangs owes so many times more than another.
OWED_RATIO = 4
MIN_ANSWERS_OF_OTHER = 3
ANSWERS_TO_RECOVER = 5
AVOID_AFTER_SECONDS, REPORT_AFTER_SECONDS = 9.0, 30.0
# Only a request shows a recovery, so its weight doubles this often, and with each answer, until it owes more.
DOUBLING_SECONDS = 10.0
QUEUED_PER_TASK, MIN_FAILURES = 4, 2


class Backlog(Struct):
    """The requests that a task hasn't begun to answer. Times are those of a monotonic clock.

    Attributes:
        start: the counters of all tasks of the route when this one last kept up.
        last: its own, at the last reading.
        excused: its failed connections at times when no other task served either.
        grown_at_seconds, answers_since_growth: when `owed` last rose, and what it has answered since.
        suspect_since_seconds: since when it owes too many; None if it doesn't.
    """

    start: Mapping[str, TaskTraffic]
    last: TaskTraffic
    owed: int = 0
    excused: int = 0
    grown_at_seconds: float = 0.0
    answers_since_growth: int = 0
    suspect_since_seconds: float | None = None
    is_hanging: bool = False

    def is_suspect_for(self, seconds: float, now_seconds: float) -> bool:
        return self.suspect_since_seconds is not None and now_seconds - self.suspect_since_seconds >= seconds


# by the address of a route, and the id of a task
Backlogs = Mapping[str, Mapping[str, Backlog]]


def next_backlogs(
    before: Mapping[str, Backlog], counters: Mapping[str, TaskTraffic], now_seconds: float
) -> dict[str, Backlog]:
    """Add a reading of the counters of one route's tasks."""
    serving = {task_id for task_id, each in before.items() if _has_served(each.last, counters.get(task_id, each.last))}
    backlogs = {
        task_id: _advanced(before.get(task_id), task_id, counters, now_seconds, is_outage=serving <= {task_id})
        for task_id in counters
    }
    return {
        task_id: replace(each, is_hanging=True) if _hangs(each, backlogs, now_seconds) else each
        for task_id, each in backlogs.items()
    }


def _between(before: TaskTraffic, after: TaskTraffic) -> TaskTraffic:
    """Return what has happened between two readings."""
    return TaskTraffic(
        requests=after.requests - before.requests,
        responses=after.responses - before.responses,
        errors=after.errors - before.errors,
        failed_attempts=after.failed_attempts - before.failed_attempts,
        # a page that asks for ten files at once is no load, so the queue must be there both times
        in_progress=min(before.in_progress, after.in_progress),
    )


def _has_served(before: TaskTraffic, after: TaskTraffic) -> bool:
    counted = _between(before, after)
    return counted.responses > 0 and not counted.failed_attempts


def must_spill(
    near_ids: frozenset[str],
    detour_ms: float,
    before: Mapping[str, TaskTraffic],
    after: Mapping[str, TaskTraffic],
    seconds: float,
) -> bool:
    """Whether the near tasks need help, given two readings that are `seconds` apart."""
    counted = [_between(before[task_id], after[task_id]) for task_id in near_ids & before.keys() & after.keys()]
    responses = sum(each.responses for each in counted)
    failures = sum(each.errors + each.failed_attempts for each in counted)
    queued = sum(each.in_progress for each in counted)
    if failures >= MIN_FAILURES and 2 * failures > responses:
        return True
    if queued < QUEUED_PER_TASK * len(near_ids):
        return False
    # Little's law: a request takes as long as it takes to answer all that are in progress
    request_ms = 1000 * seconds * queued / max(responses, 1)
    return request_ms > detour_ms


def _advanced(
    before: Backlog | None, task_id: str, counters: Mapping[str, TaskTraffic], now_seconds: float, *, is_outage: bool
) -> Backlog:
    own = counters[task_id]
    cleared = Backlog(start=counters, last=own)
    # a new process counts from zero
    if before is None or own.requests < before.last.requests:
        return cleared
    recent, since_start = _between(before.last, own), _between(before.start[task_id], own)
    excused = before.excused + (recent.failed_attempts if is_outage else 0)
    requests, answers = since_start.requests - excused, since_start.responses
    after = replace(before, last=own, owed=requests - answers, excused=excused)
    if after.owed > before.owed:
        after = replace(after, grown_at_seconds=now_seconds, answers_since_growth=0)
    else:
        after = replace(after, answers_since_growth=before.answers_since_growth + recent.responses)
    if after.owed * OWED_RATIO <= requests or after.answers_since_growth >= ANSWERS_TO_RECOVER:
        return cleared
    if after.owed < (MIN_OWED_BESIDE_ANSWERS if answers else MIN_OWED):
        return replace(after, suspect_since_seconds=None, is_hanging=False)
    return replace(after, suspect_since_seconds=now_seconds) if after.suspect_since_seconds is None else after


def _hangs(backlog: Backlog, all_backlogs: Mapping[str, Backlog], now_seconds: float) -> bool:
    def does_better(task_id: str, other: Backlog) -> bool:
        answers = other.last.responses - backlog.start.get(task_id, TaskTraffic()).responses
        return answers >= MIN_ANSWERS_OF_OTHER and other.owed * OWED_RATIO <= backlog.owed

    is_overdue = backlog.is_suspect_for(AVOID_AFTER_SECONDS, now_seconds) and not backlog.answers_since_growth
    return is_overdue and any(does_better(*each) for each in all_backlogs.items())


def without_suspicions(backlogs: Backlogs) -> Backlogs:
    """Keep only the tasks that hang already. When a path fails or returns, any task may owe requests because of it."""
    kept = {}
    for address, of_route in backlogs.items():
        kept[address] = {task_id: backlog for task_id, backlog in of_route.items() if backlog.is_hanging}
    return kept


def weight_limits(backlogs: Backlogs, now_seconds: float) -> dict[tuple[str, str], int]:
    """Return the highest weights of hanging tasks, by route and task. None is 0, so the last task gets all requests."""

    def limit(backlog: Backlog) -> int:
        doublings = int((now_seconds - backlog.grown_at_seconds) / DOUBLING_SECONDS) + backlog.answers_since_growth
        return 1 << min(doublings, FULL_WEIGHT.bit_length())

    return {
        (address, task_id): limit(each)
        for address, of_route in backlogs.items()
        for task_id, each in of_route.items()
        if each.is_hanging
    }


def with_weight_limits(state: GatewayState, limits: Mapping[tuple[str, str], int]) -> GatewayState:
    def limited(route: HttpRoute) -> HttpRoute:
        targets = (
            replace(each, weight=min(each.weight, limits.get((route.address, each.task_id), each.weight)))
            for each in route.targets
        )
        return replace(route, targets=tuple(targets))

    return replace(state, routes={key: limited(route) for key, route in state.routes.items()}) if limits else state


def reported_tasks(backlogs: Backlogs, now_seconds: float) -> dict[str, float]:
    """Return the ids of the tasks that have hung for long enough to tell the leader, with those seconds."""
    return {
        task_id: now_seconds - (each.suspect_since_seconds or 0.0)
        for of_route in backlogs.values()
        for task_id, each in of_route.items()
        if each.is_hanging and each.is_suspect_for(REPORT_AFTER_SECONDS, now_seconds)
    }
