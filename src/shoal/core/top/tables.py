"""Adds up the nodes' answers to the rows of `shoal stack top`. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from shoal.core.top.rare_paths import NOT_FOUND, PathKey, folded_names, merged
from shoal.core.top.releases import Slowdown, percentile_before, slowdown_of
from shoal.model.events import TASK_FAILED, Event
from shoal.model.top import ServiceUse, Timing, TopRead

MAX_PATHS = 1000
# A service's first periods have only a part of the time, or of its start.
SKIPPED_PERIODS = 2


class PathRow(NamedTuple):
    """`before`: the release before the present one, and the 95th percentile under it."""

    service_id: str
    path: str
    timing: Timing
    share: float
    before: tuple[str, int] | None
    slowdown: Slowdown | None


def path_rows(answers: Collection[TopRead], releases: Mapping[str, Sequence[str]]) -> list[PathRow]:
    """Return the paths that have taken the most time first. `releases`: `Releases.names` by the ids of services."""
    week = [row for answer in answers for row in answer.week]
    recent = [row for answer in answers for row in answer.recent]
    # the week has the recent requests too, but a node may have folded their paths there
    listed = {(row.service_id, row.path) for row in week}
    names = folded_names((*week, *(row for row in recent if (row.service_id, row.path) not in listed)), MAX_PATHS)
    by_release: defaultdict[PathKey, dict[str, Timing]] = defaultdict(dict)
    for row in merged(week, names):
        by_release[row.service_id, row.path][row.source] = row.timing
    served = {(row.service_id, row.source) for row in week}
    total_milliseconds = sum(row.timing.milliseconds for row in recent)
    rows = []
    for row in merged(recent, names):
        timings, all_releases = by_release[row.service_id, row.path], releases[row.service_id]
        served_releases = [name for name in all_releases if (row.service_id, name) in served]
        slowdown = slowdown_of(served_releases, timings) if row.path != NOT_FOUND else None
        share = row.timing.milliseconds / max(total_milliseconds, 1)
        rows.append(
            PathRow(row.service_id, row.path, row.timing, share, percentile_before(all_releases, timings), slowdown)
        )
    return sorted(rows, key=lambda row: (-row.share, -row.timing.requests, row.path))


def memory_growth(uses: Collection[ServiceUse], hour_ago_seconds: int) -> tuple[int, int] | None:
    """Return by how many bytes a service's memory has grown, and since when: for an hour, or since its start."""
    past = Counter[int]()
    for use in uses:
        past.update(use.past_memory_bytes)
    now_bytes = sum(use.memory_bytes for use in uses)
    times = sorted(past)
    if times and times[0] > hour_ago_seconds + 60:
        times = times[SKIPPED_PERIODS:]
    return (now_bytes - past[times[0]], times[0]) if times and now_bytes else None


def count_restarts(history: Iterable[Event], since_ns: int) -> Counter[str]:
    """Count the tasks that have failed, by the ids of services. One entry stands for a whole series of failures."""
    restarts = Counter[str]()
    for entry in history:
        if entry.action == TASK_FAILED and int(entry.attributes.get("last", entry.at_ns)) >= since_ns:
            restarts[entry.id] += int(entry.attributes.get("count", 1))
    return restarts
