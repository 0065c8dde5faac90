"""An asyncio event loop with a virtual clock, and processes in it that can be stopped, slowed down and killed.

Time stands still while anything is ready and jumps to the next timer when nothing is. There are no sockets or threads:
work for an executor is done in the loop, after the time that the process's disk takes. Every callback belongs to the
process in whose context it was created. A process is killed by never running its callbacks again, so not even `finally`
blocks run, as after a kill -9.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import heapq
import inspect
import itertools
from collections.abc import Callable
from typing import Any

PROCESS: contextvars.ContextVar[Process | None] = contextvars.ContextVar("process", default=None)
MAX_CONCURRENT_CALLBACKS = 300_000
CANCELLED_AGAIN_ROUNDS = 200


class Frozen(AssertionError):
    """The simulation continues forever without time passing, or waits for something that never happens."""


class Process:
    """One run of a daemon. `write_seconds` draws the duration of a disk write."""

    def __init__(self, name: str, write_seconds: Callable[[], float] = lambda: 0.0) -> None:
        self.name = name
        self.is_alive = True
        self.is_stopped = False
        self.slow_seconds = 0.0
        self.disk_error: Exception | None = None
        self.write_seconds = write_seconds
        self.free_at = 0.0
        self.parked: list[asyncio.Handle] = []
        self.context = contextvars.Context()
        self.context.run(PROCESS.set, self)


class _Numbered:
    """Hashes by creation order instead of memory address, so that sets iterate in the same order in every run."""

    numbers = itertools.count(1)

    def __new__(cls, *_arguments: Any, **_keywords: Any) -> Any:
        made = super().__new__(cls)
        made.number = next(_Numbered.numbers)
        return made

    def __hash__(self) -> int:
        return self.number

    def __eq__(self, other: object) -> bool:
        return self is other


class NumberedTask(_Numbered, asyncio.Task):  # type: ignore[type-arg]
    pass


class NumberedFuture(_Numbered, asyncio.Future):  # type: ignore[type-arg]
    pass


class _NoSelector:
    """Nothing to wait for except time."""

    def close(self) -> None:
        pass


class VirtualLoop(asyncio.BaseEventLoop):
    """The event loop. `now` is its time in seconds since its start."""

    def __init__(self) -> None:
        super().__init__()
        self.now = 0.0
        self._selector = _NoSelector()
        self._at_once = 0
        # tuples are compared much faster than timers
        self._timers: list[tuple[float, int, asyncio.TimerHandle]] = []
        self._timer_numbers = itertools.count()
        _Numbered.numbers = itertools.count(1)
        # at the end, callbacks of killed processes run, too, so that their tasks can be cancelled
        self.wakes_the_dead = False
        self.neutral = contextvars.Context()
        self.all_tasks: set[asyncio.Task[Any]] = set()
        self.set_task_factory(self._make_task)

    def _make_task(self, loop: asyncio.AbstractEventLoop, coroutine: Any, **keywords: Any) -> asyncio.Task[Any]:
        task = NumberedTask(coroutine, loop=loop, **keywords)
        self.all_tasks.add(task)
        task.add_done_callback(self.all_tasks.discard, context=self.neutral)
        return task

    def create_future(self) -> asyncio.Future[Any]:
        return NumberedFuture(loop=self)

    def call_soon(self, callback: Callable[..., Any], *arguments: Any, context: Any = None) -> asyncio.Handle:
        handle = asyncio.Handle(callback, arguments, self, context)
        self._ready.append(handle)
        return handle

    def call_at(self, when: float, callback: Callable[..., Any], *arguments: Any, context: Any = None) -> Any:
        timer = asyncio.TimerHandle(when, callback, arguments, self, context)
        heapq.heappush(self._timers, (when, next(self._timer_numbers), timer))
        return timer

    def time(self) -> float:
        return self.now

    def _process_events(self, _events: Any) -> None:
        pass

    def _write_to_self(self) -> None:
        pass

    def run_in_executor(self, _executor: Any, function: Callable[..., Any], *arguments: Any) -> asyncio.Future[Any]:
        done: asyncio.Future[Any] = self.create_future()
        process = PROCESS.get()

        def work() -> None:
            try:
                if process is not None and process.disk_error is not None:
                    raise process.disk_error
                result = function(*arguments)
            except Exception as error:
                if not done.cancelled():
                    done.set_exception(error)
            else:
                if not done.cancelled():
                    done.set_result(result)

        self.call_later(process.write_seconds() if process is not None else 0.0, work)
        return done

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        del timeout

    def resume(self, process: Process) -> None:
        """Let a stopped process continue with everything that arrived meanwhile."""
        process.is_stopped = False
        parked, process.parked = process.parked, []
        self._ready.extend(parked)

    def _run_once(self) -> None:
        ready, timers = self._ready, self._timers
        if not ready and not self._stopping:
            while timers and timers[0][2]._cancelled:
                heapq.heappop(timers)
            if not timers:
                raise Frozen("everything waits, but no timer is set")
            if timers[0][0] > self.now:
                self.now = timers[0][0]
                self._at_once = 0
        while timers and timers[0][0] <= self.now:
            ready.append(heapq.heappop(timers)[2])
        self._at_once += len(ready)
        if self._at_once > MAX_CONCURRENT_CALLBACKS:
            raise Frozen(f"{self._at_once} callbacks at one moment, {self.now:.3f} s: {list(ready)[:3]}")
        for _ in range(len(ready)):
            handle = ready.popleft()
            if not handle._cancelled:
                self._run_of_process(handle)

    def _timer_handle_cancelled(self, handle: asyncio.TimerHandle) -> None:
        del handle  # it is skipped when it is due

    def _run_of_process(self, handle: asyncio.Handle) -> None:
        process = handle._context.get(PROCESS)
        if process is None or self.wakes_the_dead:
            handle._run()
        elif not process.is_alive:
            return
        elif process.is_stopped:
            process.parked.append(handle)
        elif process.slow_seconds:
            process.free_at = max(process.free_at, self.now) + process.slow_seconds
            self.call_at(process.free_at, self._run_late, process, handle, context=self.neutral)
        elif process.free_at > self.now:
            # no longer slow: run it after the callbacks that still wait
            self.call_at(process.free_at, self._run_late, process, handle, context=self.neutral)
        else:
            handle._run()

    def _run_late(self, process: Process, handle: asyncio.Handle) -> None:
        if handle._cancelled or not (process.is_alive or self.wakes_the_dead):
            return
        if process.is_stopped:
            process.parked.append(handle)
        else:
            handle._run()

    def bury(self, max_rounds: int = 20_000) -> None:
        """Cancel all tasks of all processes, even killed ones, and run until they have ended."""
        self.wakes_the_dead = True
        self.set_exception_handler(lambda _loop, _context: None)
        for round_ in range(max_rounds):
            if round_ % CANCELLED_AGAIN_ROUNDS == 0:
                # including tasks that were started while others ended
                for task in tuple(self.all_tasks):
                    task.cancel()
            if not self.all_tasks:
                break
            self._at_once = 0
            asyncio._set_running_loop(self)
            try:
                self._run_once()
            except Frozen:
                break
            finally:
                asyncio._set_running_loop(None)
        self._close_remains()

    def _close_remains(self) -> None:
        """End the tasks whose next step was dropped with their process, so that no `finally` runs after the loop."""
        asyncio._set_running_loop(self)
        try:
            while self.all_tasks:
                task = self.all_tasks.pop()
                task._log_destroy_pending = False
                while inspect.getcoroutinestate(task.get_coro()) != inspect.CORO_CLOSED:
                    # it may await something else, or miss its task
                    with contextlib.suppress(Exception, asyncio.CancelledError):
                        task.get_coro().close()
        finally:
            asyncio._set_running_loop(None)
