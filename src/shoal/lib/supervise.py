"""Supervision of coroutines: restart after a failure, with backoff, and log it.

Only cancellation stops them, and it is never swallowed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar, overload

import structlog

from shoal.errors import ShoalError
from shoal.lib.backoff import Backoff

_log = structlog.get_logger(__name__)

A = TypeVar("A")
B = TypeVar("B")
C = TypeVar("C")
D = TypeVar("D")

STABLE_AFTER_SECONDS = 10.0
# unfinished work that a caller has left; the event loop itself keeps only weak references to tasks
_abandoned: set[asyncio.Future[Any]] = set()


async def supervise(name: str, run: Callable[[], Awaitable[None]], backoff: Backoff | None = None) -> None:
    """Run `run` until it returns. If it raises, log the error, wait, and run it again.

    Args:
        name: for the log.
        run: returns a new awaitable for each attempt.
        backoff: delays between attempts; reset after an attempt that lasted `STABLE_AFTER_SECONDS`.
    """
    backoff = backoff or Backoff()
    loop = asyncio.get_running_loop()
    while True:
        started = loop.time()
        try:
            await run()
        except asyncio.CancelledError:
            raise
        except Exception:
            if loop.time() - started > STABLE_AFTER_SECONDS:
                backoff.reset()
            delay = backoff.next_delay_seconds()
            _log.exception("restarting after a failure", part=name, delay_seconds=delay)
            await asyncio.sleep(delay)
        else:
            return


async def cancel_and_wait(*tasks: asyncio.Future[Any] | None) -> None:
    """Cancel `tasks` and wait until they have ended, ignoring their exceptions."""
    known = [task for task in tasks if task is not None]
    for task in known:
        task.cancel()
    if known:
        await asyncio.gather(*known, return_exceptions=True)


async def shielded(work: Awaitable[A]) -> A:
    """Return the result of `work`. Cancelling the caller doesn't cancel `work`.

    If `work` fails after that, `asyncio.shield` logs it like a crash. But most such failures are ordinary: a manager
    refuses the rest of an image because the task that wanted it has just been removed.
    """
    working = asyncio.ensure_future(work)
    try:
        if not working.done():
            await asyncio.wait({working})
    except asyncio.CancelledError:
        if working not in _abandoned:
            _abandoned.add(working)
            working.add_done_callback(_abandoned.discard)
            working.add_done_callback(log_failure)
        raise
    return working.result()


def log_failure(working: asyncio.Future[Any]) -> None:
    """A callback for the end of work that nobody waits for."""
    error = None if working.cancelled() else working.exception()
    if isinstance(error, ShoalError | OSError):
        _log.warning("work failed after its caller had left", reason=str(error))
    elif error is not None:
        _log.error("work failed after its caller had left", exc_info=error)


@overload
async def gather(a: Awaitable[A], b: Awaitable[B], /) -> tuple[A, B]: ...
@overload
async def gather(a: Awaitable[A], b: Awaitable[B], c: Awaitable[C], d: Awaitable[D], /) -> tuple[A, B, C, D]: ...
@overload
async def gather(*works: Awaitable[A]) -> tuple[A, ...]: ...
async def gather(*works: Awaitable[Any]) -> tuple[Any, ...]:
    """Like `asyncio.gather`, but a cancellation wins over an error in the same moment.

    That one raises the error instead, and a caller that retries after errors then never ends.
    """
    task = asyncio.current_task()
    assert task is not None
    cancellations = task.cancelling()
    try:
        return tuple(await asyncio.gather(*works))
    except Exception as error:
        if task.cancelling() > cancellations:
            raise asyncio.CancelledError from error
        raise
