"""Counts rare paths together: search words, the names of articles, and what a scanner tries. Pure.

No path shows by itself that `/search/apple` has a value in it, and `/api/notes` doesn't. But values are many, and each
is rare. A path that was requested again and again is never folded for one that wasn't.
"""

from __future__ import annotations

import statistics
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from shoal.core.top.histogram import total
from shoal.core.top.ids import OTHERS
from shoal.model.top import PathTiming, Timing

# in place of the paths that were answered with 404 or 405
NOT_FOUND = "(not found)"
RARE_SAMPLES = 2
# of the segments that follow the same beginning
MAX_RARE_SIBLINGS, MAX_SIBLINGS = 12, 100
# a rare segment keeps its name if its requests take so many times longer than its siblings', and are slow
OUTSTANDING_FACTOR, SLOW_MILLISECONDS = 10, 100
# so many siblings under one release show what is usual there
MIN_COMPARED_SIBLINGS = 3

# a service's id and a path
PathKey = tuple[str, str]


class _Path(NamedTuple):
    text: str
    segments: Sequence[str]
    timing: Timing
    rows: Sequence[PathTiming]


def merged(rows: Iterable[PathTiming], names: Mapping[PathKey, str] = {}) -> list[PathTiming]:
    """Add up the rows with the same service, path and source. `names`: what some paths count as."""
    groups: defaultdict[tuple[str, str, str], list[Timing]] = defaultdict(list)
    for row in rows:
        groups[row.service_id, names.get((row.service_id, row.path), row.path), row.source].append(row.timing)
    return [
        PathTiming(service_id=service_id, path=path, source=source, timing=total(timings))
        for (service_id, path, source), timings in groups.items()
    ]


def folded_names(rows: Iterable[PathTiming], max_paths: int) -> dict[PathKey, str]:
    """Return what each path counts as, so that at most `max_paths` remain, and one for the others of each service."""
    by_service: defaultdict[str, defaultdict[str, list[PathTiming]]] = defaultdict(lambda: defaultdict(list))
    for row in rows:
        by_service[row.service_id][row.path].append(row)
    names: dict[PathKey, str] = {}
    samples: defaultdict[PathKey, int] = defaultdict(int)
    for service_id, by_path in by_service.items():
        paths = [
            _Path(text, text.split("/")[1:], _sums([row.timing for row in of_path]), of_path)
            for text, of_path in by_path.items()
            if text != NOT_FOUND
        ]
        for path, name in _named(paths, 0, ""):
            names[service_id, path.text] = name
            samples[service_id, name] += path.timing.samples
    kept = set(sorted(samples, key=lambda key: -samples[key])[:max_paths])
    return {key: name if (key[0], name) in kept else f"/{OTHERS}" for key, name in names.items()}


def _sums(timings: Sequence[Timing]) -> Timing:
    """Without a histogram, which takes long to add up."""
    return Timing(
        requests=sum(each.requests for each in timings),
        samples=sum(each.samples for each in timings),
        milliseconds=sum(each.milliseconds for each in timings),
    )


def _named(paths: Iterable[_Path], depth: int, beginning: str) -> Iterator[tuple[_Path, str]]:
    """Yield the names of paths whose first `depth` segments count as `beginning`."""
    siblings: defaultdict[str, list[_Path]] = defaultdict(list)
    for path in paths:
        if len(path.segments) == depth:
            yield path, beginning
        else:
            siblings[path.segments[depth]].append(path)
    if len(siblings) > MAX_RARE_SIBLINGS or OTHERS in siblings:
        sums = {segment: _sums([each.timing for each in below]) for segment, below in siblings.items()}
        for segment in _segments_to_fold(sums, _usual_milliseconds(siblings)):
            siblings[OTHERS] += siblings.pop(segment)
    for segment, below in siblings.items():
        yield from _named(below, depth + 1, f"{beginning}/{segment}")


def _usual_milliseconds(siblings: Mapping[str, Sequence[_Path]]) -> dict[str, float]:
    """Return for each segment how long its siblings take under the slowest release that has served it.

    After a release has made a search slow, each new word would stand out against those of the releases before.
    """
    by_source: defaultdict[str, dict[str, float]] = defaultdict(dict)
    for segment, below in siblings.items():
        for row in (row for path in below for row in path.rows):
            mean = row.timing.milliseconds / max(row.timing.requests, 1)
            by_source[row.source][segment] = min(mean, by_source[row.source].get(segment, mean))
    compared = [each for each in by_source.values() if len(each) >= MIN_COMPARED_SIBLINGS]
    usual: dict[str, float] = {}
    for means in compared:
        median = statistics.median(means.values())
        usual |= {segment: max(median, usual.get(segment, 0)) for segment in means}
    return usual


def _segments_to_fold(sums: Mapping[str, Timing], usual_milliseconds: Mapping[str, float]) -> list[str]:
    means = {segment: each.milliseconds / max(each.requests, 1) for segment, each in sums.items()}
    outstanding_milliseconds = max(statistics.median(means.values()) * OUTSTANDING_FACTOR, SLOW_MILLISECONDS)
    # the empty segment is the page of the folder itself
    ordinary = [
        each
        for each in sums
        if each not in ("", OTHERS)
        and means[each] < max(outstanding_milliseconds, usual_milliseconds.get(each, 0) * OUTSTANDING_FACTOR)
    ]
    ordinary.sort(key=lambda segment: -sums[segment].samples)
    rare_count = sum(sums[each].samples <= RARE_SAMPLES for each in ordinary)
    folds_rare = rare_count > MAX_RARE_SIBLINGS or OTHERS in sums
    return ordinary[min(len(ordinary) - rare_count * folds_rare, MAX_SIBLINGS) :]
