"""The common structure of the leader loops: changes mark keys as dirty, a pure function plans, one batch is written.

Loops never call each other and keep no state that can't be rebuilt from the store, so a new leader continues where the
old one stopped. From time to time a loop plans all its keys afresh, so that a change it has overlooked is only late.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence

import structlog

from shoal.errors import NotLeader, ShoalError, Unavailable
from shoal.lib.backoff import Backoff
from shoal.lib.clock import Clock
from shoal.model.actions import Action
from shoal.model.base import Struct
from shoal.store.apply import Change
from shoal.store.store import Store
from shoal.store.view import View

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


class ReconcileResult(Struct):
    """The plan for one key: actions, the time to plan again (nanoseconds), and reasons for the log."""

    actions: Sequence[Action] = ()
    wake_at_ns: int | None = None
    why: Sequence[str] = ()


class Reconciler:
    """Runs one leader loop.

    Args:
        name: identifies the loop in logs.
        store: the replicated store.
        clock: supplies the current time to the plan.
        kinds: the object types whose changes matter.
        keys_of_change: returns the keys affected by a change.
        all_keys: returns all keys, for the start and after a gap in the feed.
        plan: returns a result for each of the given keys.
    """

    def __init__(
        self,
        name: str,
        store: Store,
        clock: Clock,
        kinds: tuple[str, ...],
        keys_of_change: Callable[[View, Change], Iterable[str]],
        all_keys: Callable[[View], Iterable[str]],
        plan: Callable[[View, Iterable[str], int], dict[str, ReconcileResult]],
    ) -> None:
        self._name = name
        self._store = store
        self._clock = clock
        self._kinds = kinds
        self._keys_of_change = keys_of_change
        self._all_keys = all_keys
        self._plan = plan
        self._wake_at_ns: dict[str, int] = {}
        self._planning_seconds = 0.0  # in the current round
        self._to_replan: list[str] = []
        self._replan_at = 0.0

    async def run(self) -> None:
        """Run until cancelled, or until this manager is no longer the leader (NotLeader)."""
        # Subscribe before listing, so that a change between the two steps is planned twice at worst. In the opposite
        # order it would be neither in the list nor in the feed, and its key would stay unplanned until the object
        # changes again.
        follower = self._store.follow(*self._kinds)
        dirty: dict[str, None] = dict.fromkeys(self._all_keys(self._store.view))
        backoff = Backoff(first_seconds=0.05, max_seconds=2.0)
        loop = asyncio.get_running_loop()
        self._replan_at = loop.time() + REPLAN_SECONDS
        while True:
            dirty.update(dict.fromkeys(self._due()))
            if loop.time() >= self._replan_at:
                dirty.update(dict.fromkeys(await self._replan_next()))
            if dirty:
                self._planning_seconds = 0.0
                dirty = dict.fromkeys(await self._reconcile(tuple(dirty)))
                if self._planning_seconds > LONG_PLAN_SECONDS:
                    await asyncio.sleep(min(self._planning_seconds * REST_FACTOR, MAX_REST_SECONDS))
                if dirty:
                    await asyncio.sleep(backoff.next_delay_seconds())
                else:
                    backoff.reset()
            # keys that are still dirty have failed and must be retried: collect new changes without waiting for any
            batch = await follower.wait(self._seconds_to_wake() if not dirty else 0)
            if batch.gap:
                dirty.update(dict.fromkeys(self._all_keys(self._store.view)))
            for change in batch.changes:
                dirty.update(dict.fromkeys(self._keys_of_change(self._store.view, change)))

    async def _replan_next(self) -> list[str]:
        """Plan the next of all keys; return it if it must be tried again."""
        self._to_replan = self._to_replan or list(self._all_keys(self._store.view))
        self._planning_seconds = 0.0
        failed = await self._reconcile((self._to_replan.pop(),)) if self._to_replan else []
        rest_seconds = self._planning_seconds * REPLAN_REST_FACTOR + (0.0 if self._to_replan else REPLAN_SECONDS)
        self._replan_at = asyncio.get_running_loop().time() + rest_seconds
        return failed

    async def _reconcile(self, keys: tuple[str, ...]) -> list[str]:
        """Plan and write for `keys`; return the keys that must be tried again.

        If the batch is rejected, each key is tried on its own, so that one impossible write doesn't block the others.
        """
        try:
            await self._plan_and_write(keys)
        except (NotLeader, Unavailable) as error:
            if isinstance(error, NotLeader):
                raise
            _log.info("plan could not be written", loop=self._name, error=error.message)
            return list(keys)
        except ShoalError as error:
            # the store has changed since the plan was made: plan again from its current state
            _log.info("plan outdated", loop=self._name, keys=len(keys), error=error.message)
            if len(keys) == 1:
                return list(keys)
            return [left for key in keys for left in await self._reconcile((key,))]
        except Exception:
            if len(keys) > 1:
                return [left for key in keys for left in await self._reconcile((key,))]
            # a fault that concerns one key: it is tried again with its next change, or when all are planned afresh
            _log.exception("planning failed", loop=self._name, key=keys[0])
        return []

    async def _plan_and_write(self, keys: tuple[str, ...]) -> None:
        now_ns = self._clock.now_ns()
        reasons: list[str] = []

        def plan(view: View) -> Sequence[Action]:
            actions: list[Action] = []
            reasons.clear()
            begun = self._clock.monotonic()
            results = self._plan(view, keys, now_ns)
            self._planning_seconds += self._clock.monotonic() - begun
            for key, result in results.items():
                actions.extend(result.actions)
                reasons.extend(result.why)
                if result.wake_at_ns is None:
                    self._wake_at_ns.pop(key, None)
                else:
                    self._wake_at_ns[key] = result.wake_at_ns
            return actions

        await self._store.batch(plan)
        if reasons:
            _log.debug("decided", loop=self._name, count=len(reasons), why=reasons[:REASONS_LOGGED])

    def _due(self) -> list[str]:
        now_ns = self._clock.now_ns()
        due = [key for key, at_ns in self._wake_at_ns.items() if at_ns <= now_ns]
        for key in due:
            del self._wake_at_ns[key]
        return due

    def _seconds_to_wake(self) -> float:
        seconds = self._replan_at - asyncio.get_running_loop().time()
        if self._wake_at_ns:
            seconds = min(seconds, self._clock.seconds_until(min(self._wake_at_ns.values())))
        return max(0.0, seconds)
