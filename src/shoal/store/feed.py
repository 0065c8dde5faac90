"""The change feed: a bounded ring that each follower reads at its own pace. One that is too slow must re-read
everything.
"""

from __future__ import annotations

import asyncio
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import islice
from typing import Any

from shoal.core.confinement import may_hold
from shoal.model.base import Struct
from shoal.model.objects import Service
from shoal.store.apply import Change

CHANGES_KEPT = 20_000
# changes hold earlier versions of objects, so those that every follower has read are dropped, this many at a time
CHANGES_BETWEEN_TRIMS = 500
# A dozen loops follow the same changes, and waking one costs more than a change does. So after a burst of wake-ups, a
# follower gets changes only so often, several at a time.
WAKE_UPS_AT_ONCE = 32
WAKE_UP_PERIOD_SECONDS = 0.02

# It runs while an entry is applied, so it must be quick. If it raises, the change counts as selected.
Selector = Callable[[Change], bool]


def with_label(*labels: str) -> Selector:
    """Select the changes of services that have or had one of some labels, so that an unused feature's loop sleeps."""
    wanted = frozenset(labels)

    def select(change: Change) -> bool:
        old: Any = change.old
        new: Any = change.new
        return change.kind == "service" and bool(
            (new and wanted & {*new.spec.labels}) or (old and wanted & {*old.spec.labels})
        )

    return select


def of_services(uses: Callable[[Service], object]) -> Selector:
    """Select the changes of services that use a feature, or did, and all changes of other kinds."""

    def select(change: Change) -> bool:
        old: Any = change.old
        new: Any = change.new
        return change.kind != "service" or bool((new and uses(new)) or (old and uses(old)))

    return select


class ChangeBatch(Struct):
    """The changes since a follower last read. After a `gap` they are incomplete: re-read the whole view."""

    changes: tuple[Change, ...]
    gap: bool = False


class Feed:
    """The ring. One writer (applying entries) and many followers, all on the event loop's thread."""

    def __init__(self, changes_kept: int = CHANGES_KEPT) -> None:
        self._ring: deque[Change] = deque(maxlen=changes_kept)
        self._written = 0
        self._generation = 0
        self._waiters: dict[asyncio.Future[None], Follower] = {}
        self._followers: weakref.WeakSet[Follower] = weakref.WeakSet()
        self._trimmed_at = 0

    def publish(self, changes: Sequence[Change]) -> None:
        """Add changes and wake the followers that they concern."""
        if not changes:
            return
        self._ring.extend(changes)
        self._written += len(changes)
        kinds = {change.kind for change in changes}
        for waiter, follower in list(self._waiters.items()):
            if (not follower._kinds or kinds & follower._kinds) and follower.is_concerned(changes):
                self._wake(waiter)
            else:
                # it has read everything else, so it would otherwise fall behind and get a gap
                follower._position = self._written
        if self._written - self._trimmed_at >= CHANGES_BETWEEN_TRIMS:
            self._trim()

    def _trim(self) -> None:
        self._trimmed_at = self._written
        # one that has missed more than the ring holds has its gap already
        missed = (self._written - follower._position for follower in self._followers)
        needed = max((count for count in missed if count <= len(self._ring)), default=0)
        for _ in range(len(self._ring) - needed):
            self._ring.popleft()

    def invalidate(self) -> None:
        """Give every follower a gap, because a snapshot has replaced the whole state."""
        self._ring.clear()
        self._generation += 1
        for waiter in list(self._waiters):
            self._wake(waiter)

    def follow(self, *kinds: str, only: Selector | None = None) -> Follower:
        """Follow changes from now on: those of `kinds` or (without any) all, and of these `only` some."""
        follower = Follower(self, frozenset(kinds), only)
        self._followers.add(follower)
        return follower

    def _wake(self, waiter: asyncio.Future[None]) -> None:
        del self._waiters[waiter]
        if not waiter.done():
            waiter.set_result(None)


class Follower:
    """A reader's position in the feed."""

    def __init__(self, feed: Feed, kinds: frozenset[str], only: Selector | None) -> None:
        self._feed = feed
        self._kinds = kinds
        self._only = only
        self._position = feed._written
        self._generation = feed._generation
        # when it will have all WAKE_UPS_AT_ONCE again
        self._rested_at = 0.0
        self._is_interrupted = False

    def interrupt(self) -> None:
        """Make the current or the next `wait` return, even without changes."""
        self._is_interrupted = True
        for waiter in [waiter for waiter, follower in self._feed._waiters.items() if follower is self]:
            self._feed._wake(waiter)

    def is_concerned(self, changes: Sequence[Change]) -> bool:
        """Return whether it follows one of these changes."""
        try:
            for change in changes:
                if (not self._kinds or change.kind in self._kinds) and (self._only is None or self._only(change)):
                    return True
        except Exception:
            return True
        return False

    def _of_own_kinds(self, changes: Iterable[Change]) -> list[Change]:
        kinds = self._kinds
        return [change for change in changes if not kinds or change.kind in kinds]

    def take(self) -> ChangeBatch:
        """Return the changes since the last call without waiting; there may be none."""
        feed = self._feed
        missed = feed._written - self._position
        gap = missed > len(feed._ring) or self._generation != feed._generation
        self._position, self._generation = feed._written, feed._generation
        if gap or not missed:
            return ChangeBatch(changes=(), gap=gap)
        recent = self._of_own_kinds(islice(reversed(feed._ring), missed))
        selects = partial(may_hold, self._only) if self._only is not None else None
        return ChangeBatch(changes=tuple(filter(selects, reversed(recent))))

    async def wait(self, timeout_seconds: float | None = None) -> ChangeBatch:
        """Return the changes since the last call; wait until there is one of the followed kinds.

        Returns an empty batch after `timeout_seconds`.
        """
        loop = asyncio.get_running_loop()
        deadline = None if timeout_seconds is None else loop.time() + timeout_seconds
        rest_seconds = self._rested_at - WAKE_UPS_AT_ONCE * WAKE_UP_PERIOD_SECONDS - loop.time()
        if rest_seconds > 0 and (timeout_seconds is None or timeout_seconds > 0):
            await asyncio.sleep(min(rest_seconds, timeout_seconds or rest_seconds))
        while True:
            batch = self.take()
            if batch.changes or batch.gap or self._is_interrupted:
                self._is_interrupted = False
                now = loop.time()
                owed_seconds = min(max(self._rested_at - now, 0.0), WAKE_UPS_AT_ONCE * WAKE_UP_PERIOD_SECONDS)
                self._rested_at = now + owed_seconds + WAKE_UP_PERIOD_SECONDS
                return batch
            waiter: asyncio.Future[None] = loop.create_future()
            self._feed._waiters[waiter] = self
            try:
                remaining = None if deadline is None else max(0.0, deadline - loop.time())
                # not wait_for: before Python 3.12 it loses a cancellation that arrives together with a change
                async with asyncio.timeout(remaining):
                    await waiter
            except TimeoutError:
                return self.take()
            finally:
                self._feed._waiters.pop(waiter, None)
