"""Runs the slow work of a leader loop, such as a backup or a webhook call, beside that loop."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Hashable, Mapping
from dataclasses import dataclass
from typing import Any

from shoal.lib.backoff import Backoff
from shoal.lib.supervise import cancel_and_wait
from shoal.manager.loop_failures import LoopFailures
from shoal.store.view import View

# Returns None when it is done, or the seconds after which to call it again.
Work = Callable[[], Awaitable[float | None]]


@dataclass
class BackgroundWork:
    """One asyncio task for each key that is wanted. Work that has ended but is still wanted is retried with backoff.

    Attributes:
        wanted: returns the work that the store calls for, the most urgent first. A key that is text, or begins with
            text, names its object in findings.
        cancels: work that is no longer wanted is cancelled, and has ended before new work starts.
        retry_seconds: the first and the longest delay.
    """

    wanted: Callable[[View], Mapping[Any, Work]]
    cancels: bool = True
    max_at_once: float = math.inf
    retry_seconds: tuple[float, float] = (0.2, 8.0)

    def __post_init__(self) -> None:
        self._tasks: dict[Hashable, asyncio.Task[None]] = {}
        self._retries: dict[Hashable, tuple[float, Backoff]] = {}

    async def reconcile(self, view: View, failures: LoopFailures, on_end: Callable[[], None]) -> float:
        """Start and cancel work; return the event loop's time at which the next retry is due."""
        wanted, now = self.wanted(view), asyncio.get_running_loop().time()
        await cancel_and_wait(*(task for key, task in self._tasks.items() if self.cancels and key not in wanted))
        for key in [key for key, task in self._tasks.items() if task.done()]:
            del self._tasks[key]
            _, backoff = self._retries.get(key, (now, Backoff(*self.retry_seconds)))
            self._retries[key] = now + backoff.next_delay_seconds(), backoff
        for key in self._retries.keys() - wanted.keys():
            del self._retries[key]
            failures.clear(("work", key))
        delayed = {key: at for key, (at, _) in self._retries.items() if at > now}
        for key, work in wanted.items():
            if key not in self._tasks and key not in delayed and len(self._tasks) < self.max_at_once:
                self._tasks[key] = asyncio.create_task(_run(key, work, failures), name=failures.loop_name)
                self._tasks[key].add_done_callback(lambda _task: on_end())
        return min(delayed.values(), default=math.inf)

    async def stop(self) -> None:
        await cancel_and_wait(*self._tasks.values())


async def _run(key: Hashable, work: Work, failures: LoopFailures) -> None:
    try:
        while (pause_seconds := await work()) is not None:
            failures.clear(("work", key))
            await asyncio.sleep(pause_seconds)
        failures.clear(("work", key))
    except Exception as error:
        first = key[0] if isinstance(key, tuple) else key
        failures.add(("work", key), error, object_id=first if isinstance(first, str) else "")
