"""Merges log lines from several containers by time, keeping each container's own order."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable
from typing import TypeVar

from shoal.model.base import replace
from shoal.model.containers.container import LogOptions

# a line further ahead of our clock than this was written before its node's clock was set back
MAX_CLOCKS_DIFFER_NS = 5_000_000_000

T = TypeVar("T")


async def merge_by_time(sources: Iterable[AsyncIterator[T]], time_of: Callable[[T], int]) -> AsyncGenerator[T, None]:
    """Yield items from all `sources`, earliest first.

    Each source must be sorted. If a source's clock was set back, its order is kept and the others aren't delayed.
    """
    opened = list(sources)
    try:
        async with asyncio.TaskGroup() as group:
            firsts = [group.create_task(_next(source)) for source in opened]
        heads = [(time_of(first), number, first) for number, task in enumerate(firsts) if (first := task.result())]
        heapq.heapify(heads)
        while heads:
            at_ns, number, item = heads[0]
            yield item
            following = await _next(opened[number])
            if following is None:
                heapq.heappop(heads)
            else:
                heapq.heapreplace(heads, (max(at_ns, time_of(following)), number, following))
    finally:
        for source in opened:
            if isinstance(source, AsyncGenerator):
                await source.aclose()


async def _next(source: AsyncIterator[T]) -> T | None:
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
