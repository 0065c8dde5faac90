"""Overlapping attempts to connect. The kernel repeats a lost SYN only after a second, and then ever more rarely."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Protocol, TypeVar

from aiohttp import AddrInfoType

from shoal.errors import ShoalError


class _Closable(Protocol):
    def close(self) -> None: ...


C = TypeVar("C", bound=_Closable)


async def first_success(
    attempts: Iterable[Callable[[], Coroutine[Any, Any, C]]],
    interval_seconds: float,
    is_final: Callable[[BaseException], bool] = lambda _error: False,
) -> C:
    """Begin another attempt after each interval or failure, and return the first connection; all others are closed.

    Raises:
        OSError, ShoalError: an error that `is_final`, or that of the first attempt if all have failed.
    """
    waiting = list(attempts)
    begun: list[asyncio.Task[C]] = []
    running: set[asyncio.Task[C]] = set()
    try:
        while waiting or running:
            if waiting:
                begun.append(asyncio.create_task(waiting.pop(0)(), name="connection attempt"))
                running.add(begun[-1])
            done, running = await asyncio.wait(
                running, timeout=interval_seconds if waiting else None, return_when=asyncio.FIRST_COMPLETED
            )
            for task in sorted(done, key=begun.index):
                error = task.exception()
                if error is None:
                    begun.remove(task)
                    return task.result()
                if not isinstance(error, OSError | ShoalError) or is_final(error):
                    raise error
        return begun[0].result()
    finally:
        for task in begun:
            task.cancel()
            task.add_done_callback(_close_result)


def _close_result(task: asyncio.Task[C]) -> None:
    if not task.cancelled() and task.exception() is None:
        task.result().close()


async def connect_insistently(target: AddrInfoType, attempts: int, interval_seconds: float) -> socket.socket:
    """Connect with a new socket after each interval without an answer. The caller limits the time. Raises OSError."""
    family, kind, protocol, _, address = target

    async def connect() -> socket.socket:
        made = socket.socket(family, kind, protocol)
        try:
            made.setblocking(False)
            await asyncio.get_running_loop().sock_connect(made, address)
        except BaseException:
            made.close()
            raise
        return made

    return await first_success([connect] * attempts, interval_seconds, is_final=lambda _error: True)
