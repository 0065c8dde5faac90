"""Cancels a caller while its thread is at work."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any

import pytest

# Correct code passes however long this is. It only gives faulty code the time to clean up too early.
CLEAN_UP_SECONDS = 0.3


async def cancel_during(
    work: Coroutine[Any, Any, Any], owner: object, name: str, look: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> Any:
    """Cancel `work` when a thread calls the function `name`, and return what `look` then makes of its arguments."""
    loop, has_begun, may_go_on, seen = asyncio.get_running_loop(), asyncio.Event(), threading.Event(), Future()
    original = getattr(owner, name)

    def held(*arguments: Any) -> Any:
        loop.call_soon_threadsafe(has_begun.set)
        may_go_on.wait()
        try:
            seen.set_result(look(*arguments))
        except OSError as error:
            seen.set_exception(error)
            return None
        return original(*arguments)

    monkeypatch.setattr(owner, name, held)
    caller = asyncio.create_task(work)
    caller.add_done_callback(lambda _: has_begun.set())
    try:
        await has_begun.wait()
        assert caller.cancel(), f"it has ended without the call: {caller.exception()!r}"
        await asyncio.wait({caller}, timeout=CLEAN_UP_SECONDS)
    finally:
        may_go_on.set()
    with pytest.raises(asyncio.CancelledError):
        await caller
    return await asyncio.wrap_future(seen)
