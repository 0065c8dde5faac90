"""Histograms of response times, whose percentiles are off by at most 4 %. Pure."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import NamedTuple

from shoal.model.top import Timing

# each shorter time has its own bucket
EXACT_MILLISECONDS = 16
_GROWTH = 1.08


class Sample(NamedTuple):
    """A measured request, which stands for `weight` of them. `milliseconds`: None for a stream."""

    weight: int
    is_error: bool
    milliseconds: int | None


def bucket_of(milliseconds: int) -> int:
    if milliseconds < EXACT_MILLISECONDS:
        return milliseconds
    return EXACT_MILLISECONDS + int(math.log(milliseconds / EXACT_MILLISECONDS, _GROWTH))


def _middle_milliseconds(bucket: int) -> int:
    if bucket < EXACT_MILLISECONDS:
        return bucket
    return round(EXACT_MILLISECONDS * math.pow(_GROWTH, bucket - EXACT_MILLISECONDS + 0.5))


def timing_of(samples: Iterable[Sample]) -> Timing:
    requests = errors = count = total_milliseconds = 0
    histogram: dict[int, int] = {}
    for weight, is_error, milliseconds in samples:
        requests, errors, count = requests + weight, errors + weight * is_error, count + 1
        if milliseconds is not None:
            total_milliseconds += weight * milliseconds
            bucket = bucket_of(milliseconds)
            histogram[bucket] = histogram.get(bucket, 0) + weight
    return Timing(requests=requests, errors=errors, samples=count, milliseconds=total_milliseconds, histogram=histogram)


def total(timings: Iterable[Timing]) -> Timing:
    parts = list(timings)
    if len(parts) == 1:
        return parts[0]
    histogram: dict[int, int] = {}
    for part in parts:
        for bucket, count in part.histogram.items():
            histogram[bucket] = histogram.get(bucket, 0) + count
    return Timing(
        requests=sum(each.requests for each in parts),
        errors=sum(each.errors for each in parts),
        samples=sum(each.samples for each in parts),
        milliseconds=sum(each.milliseconds for each in parts),
        histogram=histogram,
    )


def percentile_milliseconds(timing: Timing, percent: int) -> int | None:
    """Return the time within which so many percent of the timed requests were answered; None without any."""
    missing = math.ceil(sum(timing.histogram.values()) * percent / 100)
    for bucket, count in sorted(timing.histogram.items()):
        missing -= count
        if missing <= 0:
            return _middle_milliseconds(bucket)
    return None
