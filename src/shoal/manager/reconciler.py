"""The one kind of leader loop: changes mark keys as dirty, a pure function plans, one batch is written.

Loops never call each other and keep no state that can't be rebuilt from the store and the nodes' reports, so a new
leader continues where the old one stopped. From time to time a loop plans all its keys afresh, so that a change it has
overlooked is only late.

An error holds up only the object that has caused it. Keys that fail together are planned apart, and a plan that goes
through many objects by itself confines their errors (core/confinement.py).
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

import structlog

from shoal.errors import NotLeader, ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.lib.clock import Clock
from shoal.manager.background_work import BackgroundWork
from shoal.manager.loop_failures import LoopFailures
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.store.apply import Change
from shoal.store.feed import ChangeBatch, Follower, Selector
from shoal.store.store import Store
from shoal.store.view import View
from shoal.store.write_locks import relies_on_others

_log = structlog.get_logger(__name__)

# Planning holds up everything else. After a long plan, a loop rests for a multiple of that time while changes collect.
# Otherwise each of a thousand returning nodes would cause a plan of its own, and keep the next one from connecting.
LONG_PLAN_SECONDS = 0.02
REST_FACTOR = 4
MAX_REST_SECONDS = 3.0
REASONS_LOGGED = 5
# Planning afresh is done key by key, with a pause after each that limits it to a small share of the processor.
REPLAN_SECONDS = 60.0
REPLAN_REST_FACTOR = 100
# after a plan has raised an unexpected error
CRASH_RETRY_SECONDS = 10.0
# the only key of loops that plan for everything at once
ALL = "all"
# A plan for more services would hold the event loop for a good part of an election's timeout on a slow host.
MANY_SERVICES = 200


class ReconcileResult(Struct):
    """The plan for one key: actions, when to plan again (by the loop's clock, or after a delay), and reasons to log.

    `errors`: of the objects that the plan had to leave out, by their ids.
    """

    actions: Sequence[Action] = ()
    wake_at_ns: int | None = None
    wake_in_seconds: float | None = None
    why: Sequence[str] = ()
    errors: Mapping[str, Exception] = {}


PlanKeys = Callable[[View, Iterable[str], int], dict[str, ReconcileResult]]


def each_key(plan: Callable[[View, str, int], ReconcileResult]) -> PlanKeys:
    """Adapt a function that plans one key."""
    return lambda view, keys, now_ns: {key: plan(view, key, now_ns) for key in keys}


def all_at_once(plan: Callable[[View, int], ReconcileResult]) -> PlanKeys:
    """Adapt a function that plans everything."""
    return lambda view, _keys, now_ns: {ALL: plan(view, now_ns)}


def _rest_after(planning_seconds: float) -> float:
    return min(planning_seconds * REST_FACTOR, MAX_REST_SECONDS) if planning_seconds > LONG_PLAN_SECONDS else 0.0


@dataclass
class Reconciler:
    """Runs one leader loop: wakes it, paces it, retries what fails, and reports what keeps failing.

    Attributes:
        name: identifies the loop in logs and findings.
        clock: supplies the current time to the plan.
        kinds, only: the object types whose changes wake the loop (empty: all), and a filter of those changes.
        keys_of_change: returns the keys affected by a change.
        all_keys: returns all keys, for the start and after a gap in the feed.
        plan: returns a result for each of the given keys.
        prepare: is awaited with the time before each plan, for work that would hold up the event loop.
        parts_of_all: returns keys that together stand for `ALL`, which are planned instead if that fails.
        services_planned: returns how many services a plan goes through. A plan for many is made in a thread, so
            `plan` may only read its view, and other writes may come before its actions.
        is_atomic: a plan is written as one entry, however large it is.
        background: slow work, which is started and cancelled after each plan.
        rest_seconds: returns the pause after a plan that took some seconds.
    """

    name: str
    store: Store
    clock: Clock
    kinds: tuple[str, ...]
    keys_of_change: Callable[[View, Change], Iterable[str]] = lambda _view, _change: (ALL,)
    all_keys: Callable[[View], Iterable[str]] = lambda _view: (ALL,)
    plan: PlanKeys = lambda _view, _keys, _now_ns: {}
    prepare: Callable[[int], Awaitable[None]] | None = None
    only: Selector | None = None
    services_planned: Callable[[View], int] = lambda _view: 0
    is_atomic: bool = False
    background: BackgroundWork | None = None
    rest_seconds: Callable[[float], float] = _rest_after
    parts_of_all: Callable[[View], Iterable[str]] = lambda _view: ()

    def __post_init__(self) -> None:
        self.failures = LoopFailures(self.name, self.clock)
        self._follower: Follower | None = None
        self._dirty: dict[str, None] = {}
        self._wake_at_ns: dict[str, int] = {}
        self._planning_seconds = 0.0  # in the current round
        self._to_replan: list[str] = []
        # by the event loop's clock
        self._wake_at: dict[str, float] = {}
        self._replan_at = self._retry_work_at = math.inf

    def wake(self, key: str = ALL) -> None:
        """Plan a key because something outside the store has changed, such as a node's report."""
        self._dirty[key] = None
        if self._follower is not None:
            self._follower.interrupt()

    async def run(self) -> None:
        """Run until cancelled, or until this manager is no longer the leader (NotLeader)."""
        # Subscribe before listing, so that a change between the two steps is planned twice at worst. In the opposite
        # order it would be neither in the list nor in the feed, and its key would stay unplanned until the object
        # changes again.
        follower = self._follower = self.store.follow(*self.kinds, only=self.only)
        self._mark(self.all_keys(self.store.view))
        backoff = Backoff(first_seconds=0.05, max_seconds=2.0)
        self._replan_at = asyncio.get_running_loop().time() + REPLAN_SECONDS
        try:
            while True:
                failed = await self._plan_dirty_keys()
                if self.background is not None:
                    await self._reconcile_work(self.background, follower)
                if rest_seconds := self.rest_seconds(self._planning_seconds):
                    await asyncio.sleep(rest_seconds)
                if failed:
                    self._mark(failed)
                    await asyncio.sleep(backoff.next_delay_seconds())
                else:
                    backoff.reset()
                batch = await follower.wait(0 if failed else self._seconds_to_wake())
                self._mark_changed(batch)
                self.failures.clear(None)
        except Exception as error:
            self.failures.add(None, error)
            raise
        finally:
            if self.background is not None:
                await self.background.stop()

    async def _reconcile_work(self, background: BackgroundWork, follower: Follower) -> None:
        try:
            self._retry_work_at = await background.reconcile(self.store.view, self.failures, follower.interrupt)
        except Exception as error:
            # ending the loop would cancel the work that is under way
            self.failures.add(BackgroundWork, error)
            self._retry_work_at = asyncio.get_running_loop().time() + CRASH_RETRY_SECONDS
        else:
            self.failures.clear(BackgroundWork)

    def _mark_changed(self, batch: ChangeBatch) -> None:
        is_complete = not batch.gap
        for change in batch.changes:
            try:
                self._mark(self.keys_of_change(self.store.view, change))
            except Exception:
                _log.exception("a leader loop can't tell what a change affects", loop=self.name, object=change.id)
                is_complete = False
        if not is_complete:
            self._mark(self.all_keys(self.store.view))

    def _mark(self, keys: Iterable[str]) -> None:
        for key in keys:
            self._dirty[key] = None

    async def _plan_dirty_keys(self) -> list[str]:
        """Plan what has changed or is due; return the keys that must be tried again."""
        now = asyncio.get_running_loop().time()
        self._mark(_pop_due(self._wake_at_ns, self.clock.now_ns()) + _pop_due(self._wake_at, now))
        if now >= self._replan_at:
            self._mark(await self._replan_next())
        keys, self._dirty, self._planning_seconds = tuple(self._dirty), {}, 0.0
        return await self._reconcile(keys) if keys else []

    async def _replan_next(self) -> list[str]:
        """Plan the next of all keys; return it if it must be tried again."""
        self._to_replan = self._to_replan or list(self.all_keys(self.store.view))
        self._planning_seconds = 0.0
        failed = await self._reconcile((self._to_replan.pop(),)) if self._to_replan else []
        rest_seconds = self._planning_seconds * REPLAN_REST_FACTOR + (0.0 if self._to_replan else REPLAN_SECONDS)
        self._replan_at = asyncio.get_running_loop().time() + rest_seconds
        return failed

    async def _reconcile(self, keys: tuple[str, ...]) -> list[str]:
        """Plan and write for `keys`; return the keys that must be tried again.

        If that fails, each half is tried on its own, so that one impossible plan or write doesn't block the others.
        """
        try:
            await self._plan_and_write(keys)
        except NotLeader:
            self._mark(keys)
            raise
        except Exception as error:
            if not isinstance(error, Unavailable) and (groups := self._split(keys)):
                return [left for group in groups for left in await self._reconcile(group)]
            self.failures.add(keys[0], error, object_id="" if keys[0] == ALL else keys[0])
            if isinstance(error, ShoalError):
                return list(keys)
            self._wake_at[keys[0]] = asyncio.get_running_loop().time() + CRASH_RETRY_SECONDS
        else:
            for key in keys:
                self.failures.clear(key)
        return []

    def _split(self, keys: tuple[str, ...]) -> list[tuple[str, ...]]:
        if len(keys) > 1:
            return [keys[: len(keys) // 2], keys[len(keys) // 2 :]]
        parts = tuple(self.parts_of_all(self.store.view)) if keys == (ALL,) else ()
        return [parts] if parts else []

    async def _plan_and_write(self, keys: tuple[str, ...]) -> None:
        now_ns = self.clock.now_ns()
        reasons: list[str] = []
        if self.prepare is not None:
            await self.prepare(now_ns)

        is_large = self.services_planned(self.store.view) > MANY_SERVICES
        from_thread = await self._plan_in_thread(keys, now_ns) if is_large else None

        def plan(view: View) -> Sequence[Action]:
            begun = self.clock.monotonic()
            results = self.plan(view, keys, now_ns) if from_thread is None else from_thread
            self._planning_seconds += self.clock.monotonic() - begun
            reasons[:] = (reason for result in results.values() for reason in result.why)
            for key, result in results.items():
                self._wake_at_ns.pop(key, None)
                self._wake_at.pop(key, None)
                if result.wake_at_ns is not None:
                    self._wake_at_ns[key] = result.wake_at_ns
                if result.wake_in_seconds is not None:
                    self._wake_at[key] = asyncio.get_running_loop().time() + result.wake_in_seconds
                if result.errors:
                    self._wake_at.setdefault(key, asyncio.get_running_loop().time() + CRASH_RETRY_SECONDS)
                self.failures.set_confined(key, result.errors)
            return [action for result in results.values() for action in result.actions]

        await (self.store.update(plan) if self.is_atomic else self.store.batch(plan))
        if reasons:
            _log.debug("decided", loop=self.name, count=len(reasons), why=reasons[:REASONS_LOGGED])

    async def _plan_in_thread(self, keys: tuple[str, ...], now_ns: int) -> dict[str, ReconcileResult] | None:
        """Return None if the plan has actions that are only valid for the latest state."""
        begun = self.clock.monotonic()
        results = await self.store.view.examine(lambda view: self.plan(view, keys, now_ns))
        self._planning_seconds += self.clock.monotonic() - begun
        return None if any(relies_on_others(each.actions) for each in results.values()) else results

    def _seconds_to_wake(self) -> float:
        seconds = min(self._replan_at, self._retry_work_at, *self._wake_at.values()) - asyncio.get_running_loop().time()
        if self._wake_at_ns:
            seconds = min(seconds, self.clock.seconds_until(min(self._wake_at_ns.values())))
        return max(0.0, seconds)


def _pop_due(times: dict[str, int] | dict[str, float], now: float) -> list[str]:
    due = [key for key, at in times.items() if at <= now]
    for key in due:
        del times[key]
    return due
