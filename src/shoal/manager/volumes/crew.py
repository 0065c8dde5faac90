"""Keeps one coroutine running for each piece of work that the store calls for."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Mapping

from shoal.lib.supervise import cancel_and_wait, supervise


class Crew:
    """A coroutine that fails is started again; one whose key is no longer wanted is cancelled."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._tasks: dict[Hashable, asyncio.Task[None]] = {}

    async def keep(self, wanted: Mapping[Hashable, Callable[[], Awaitable[None]]]) -> None:
        """Run exactly these. The cancelled ones have ended before new ones start."""
        unwanted = [key for key in self._tasks if key not in wanted]
        await cancel_and_wait(*(self._tasks[key] for key in unwanted))
        for key in unwanted:
            del self._tasks[key]
        for key, run in wanted.items():
            if key not in self._tasks:
                self._tasks[key] = asyncio.create_task(supervise(self._name, run), name=self._name)
