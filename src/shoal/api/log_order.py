"""Merges log lines from several containers by time, keeping each container's own order."""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Sequence
from itertools import accumulate, chain
from operator import itemgetter
from typing import NamedTuple

from shoal.model.base import replace
from shoal.model.containers.container import LogOptions

# a line further ahead of our clock than this was written before its node's clock was set back
MAX_CLOCKS_DIFFER_NS = 5_000_000_000


class Batch(NamedTuple):
    """Some lines of one source as they are sent, and for each the time by which it is sorted. Never empty."""

    times_ns: list[int]
    lines: list[bytes]


class SourceOrder:
    """Keeps a source's own order even if its node's clock is set back."""

    def __init__(self) -> None:
        self._latest_ns = 0

    def batch(self, times_ns: Iterable[int], lines: list[bytes]) -> Batch:
        ascending = list(accumulate(times_ns, max, initial=self._latest_ns))[1:]
        self._latest_ns = ascending[-1]
        return Batch(ascending, lines)


def joined(batches: Sequence[Batch]) -> bytes:
    """Return the lines of several sources, earliest first."""
    if len(batches) == 1:
        return b"".join(batches[0].lines)
    timed = chain.from_iterable(zip(*batch, strict=True) for batch in batches)
    return b"".join(map(itemgetter(1), sorted(timed, key=itemgetter(0))))


async def merge_by_time(sources: Iterable[AsyncIterator[Batch]]) -> AsyncGenerator[bytes, None]:
    """Yield the lines of all `sources`, earliest first, as many at a time as are known to come next."""
    opened = list(sources)
    try:
        async with asyncio.TaskGroup() as group:
            firsts = [group.create_task(_next(source)) for source in opened]
        heads = {source: batch for source, task in zip(opened, firsts, strict=True) if (batch := task.result())}
        while heads:
            # the source whose batch ends first may go on with any later time
            limit_ns = min(batch.times_ns[-1] for batch in heads.values())
            due = {source: batch for source, batch in heads.items() if batch.times_ns[0] <= limit_ns}
            taken = []
            for source, (times_ns, lines) in due.items():
                count = bisect_right(times_ns, limit_ns)
                taken.append(Batch(times_ns[:count], lines[:count]))
                heads[source] = Batch(times_ns[count:], lines[count:])
            yield joined(taken)
            for source in [source for source in due if not heads[source].lines]:
                if following := await _next(source):
                    heads[source] = following
                else:
                    del heads[source]
    finally:
        for source in opened:
            if isinstance(source, AsyncGenerator):
                await source.aclose()


async def _next(source: AsyncIterator[Batch]) -> Batch | None:
    return await anext(source, None)


def resume_after(options: LogOptions, last_ns: int | None, now_ns: int) -> LogOptions:
    """Return the options for continuing a log after a line with time `last_ns`.

    Args:
        options: the client's request.
        last_ns: 0 if the log was empty, None if it hasn't been read yet.
        now_ns: the local time.
    """
    if last_ns is None:
        return options
    if last_ns > now_ns + MAX_CLOCKS_DIFFER_NS:
        # later lines have earlier timestamps and a filter by time would skip them: continue from the end of the log
        return replace(options, tail=0)
    return replace(options, since_ns=last_ns + 1 if last_ns else options.since_ns, tail=None)
