"""Threads for blocking calls that must not hold up others, or be held up by them.

`asyncio.to_thread` has a few threads for the whole daemon, and is for calls that end soon.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TypeVar, TypeVarTuple

from shoal.lib.supervise import shielded

T = TypeVar("T")
Arguments = TypeVarTuple("Arguments")


async def in_own_thread(work: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
    """Run a call that may take minutes, because it waits for another host or works through a user's files."""
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(work(*arguments))
        except Exception as error:
            result.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return await asyncio.wrap_future(result)


async def uninterrupted(work: Awaitable[T]) -> T:
    """Await a call in a thread. If cancelled, still wait for it, so that it doesn't go on behind the caller's back."""
    working = asyncio.ensure_future(work)
    try:
        return await shielded(working)
    except asyncio.CancelledError:
        await asyncio.wait({working})
        raise


async def write_in_thread(work: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
    """Like `asyncio.to_thread`, for writes that the caller's clean-up must not overtake."""
    return await uninterrupted(asyncio.to_thread(work, *arguments))


class ReservedThreads:
    """Threads for one purpose, started when they are needed."""

    def __init__(self, name: str, count: int) -> None:
        self._pool = ThreadPoolExecutor(count, thread_name_prefix=name)

    async def run(self, work: Callable[[*Arguments], T], *arguments: *Arguments) -> T:
        """Like `asyncio.to_thread`."""
        return await asyncio.get_running_loop().run_in_executor(self._pool, work, *arguments)


# A manager needs one for its log and one for a snapshot; the others are for snapshots that it sends.
CONSENSUS_THREADS = ReservedThreads("consensus", 8)
TASK_DATABASE_THREADS = ReservedThreads("task-database", 2)
STREAM_THREADS = ReservedThreads("streams", 4)
# For decisions about a whole stack or swarm, which would keep the event loop from sending heartbeats. Each further
# thread competes with that loop for the interpreter; the second one lets a short request pass a long one.
PLANNING_THREADS = ReservedThreads("planning", 2)
# no request may delay an alarm
SURVEY_THREADS = ReservedThreads("survey", 1)
