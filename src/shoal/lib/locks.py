"""Locks with which slow work on one object doesn't hold up others: one for each name, and one that can be shared."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from weakref import WeakValueDictionary


class NamedLocks:
    """A lock exists only while somebody holds it or waits for it."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def __getitem__(self, name: str) -> asyncio.Lock:
        return self._locks.setdefault(name, asyncio.Lock())


class SharedLock:
    """A lock that is shared or held alone, and given in the order of the requests."""

    def __init__(self) -> None:
        self._entrance = asyncio.Lock()
        self._sharing = 0
        self._group = ""
        self._unshared = asyncio.Event()
        self._unshared.set()

    @asynccontextmanager
    async def take(self, *, alone: bool, group: str = "") -> AsyncIterator[None]:
        """Hold the lock alone, or with others of the same group. If it is free, this doesn't yield to the loop."""
        async with self._entrance:
            if alone or group != self._group:
                await self._unshared.wait()
                self._group = group
            if alone:
                yield
                return
        self._sharing += 1
        self._unshared.clear()
        try:
            yield
        finally:
            self._sharing -= 1
            if not self._sharing:
                self._unshared.set()
