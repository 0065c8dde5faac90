"""Turns the local times of a cron expression into moments, also in the nights when clocks change. Pure.

The rules are those of Debian's cron. A time of day is due once: the first time if it comes twice, and when the clocks
have jumped if it is skipped. An expression whose minute or hour begins with `*` follows the clock as it is.
cronsim only gets times without a zone, because otherwise its answers depend on where a search begins.
"""

from __future__ import annotations

import datetime as dt
from collections import deque
from collections.abc import Iterable, Iterator
from itertools import takewhile

from cronsim import CronSim

# an expression may name only times that the clocks skip
MAX_YEARS = 50


def due_seconds(expression: str, zone: dt.tzinfo, since_seconds: int) -> Iterator[int]:
    """Yield the Unix times after `since_seconds` at which an expression is due, in order and each once."""
    minute, hour = expression.split()[-5:-3]
    start = dt.datetime.fromtimestamp(since_seconds, tz=zone).replace(tzinfo=None)
    if minute.startswith("*") or hour.startswith("*"):
        # in an hour that will be repeated, earlier local times are yet to come again
        start -= dt.timedelta(seconds=_moments(start, zone)[-1] - since_seconds)
        times = takewhile(lambda local: local.year <= start.year + MAX_YEARS, CronSim(expression, start))
        moments = _every_moment(times, zone)
    else:
        moments = (_first_moment(local, zone) for local in CronSim(expression, start))
    for moment in moments:
        if moment > since_seconds:
            since_seconds = moment
            yield moment


def _moments(local: dt.datetime, zone: dt.tzinfo) -> list[int]:
    """Return when clocks show a local time: never, once or twice. In a gap, the folds are reversed (PEP 495)."""
    first, second = (int(local.replace(tzinfo=zone, fold=fold).timestamp()) for fold in (0, 1))
    return sorted({first, second}) if first <= second else []


def _first_moment(local: dt.datetime, zone: dt.tzinfo) -> int:
    while not (moments := _moments(local, zone)):
        local = local.replace(second=0) + dt.timedelta(minutes=1)
    return moments[0]


def _every_moment(times: Iterable[dt.datetime], zone: dt.tzinfo) -> Iterator[int]:
    repeated: deque[int] = deque()
    for first, *again in filter(None, (_moments(local, zone) for local in times)):
        while repeated and repeated[0] < first:
            yield repeated.popleft()
        yield first
        repeated += again
