"""Waits for a condition in real time. A wait that fails says what its condition last saw."""

from __future__ import annotations

import asyncio
import inspect
import sys
import time
from collections import deque
from collections.abc import Callable
from types import FrameType
from typing import TypeVar

POLL_SECONDS = 0.05
MAX_POLL_SECONDS = 0.5
# Looking takes the processor from the daemons, so a pause grows with the time that the look and the wait have taken.
PAUSE_PER_LOOK, PAUSE_PER_WAIT = 3.0, 0.2
MAX_SIGHTS = 20
MAX_CHARACTERS = 3000

Result = TypeVar("Result")


def wait_for(look: Callable[[], Result | None], what: str, seconds: float = 60.0) -> Result:
    """Return the first true answer of `look`; fail with `what` after `seconds`."""
    __tracebackhide__ = True
    start = time.monotonic()
    while (began := time.monotonic()) < start + seconds:
        if found := look():
            return found
        pause_seconds = max(POLL_SECONDS, PAUSE_PER_LOOK * (time.monotonic() - began), PAUSE_PER_WAIT * (began - start))
        time.sleep(min(pause_seconds, MAX_POLL_SECONDS))
    return last_look(look, f"not in {seconds:.0f} s: {what}")


async def until(look: Callable[[], Result | None], what: str = "a condition", seconds: float = 30.0) -> Result:
    """Like `wait_for`, in an event loop."""
    __tracebackhide__ = True
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        if found := look():
            return found
        await asyncio.sleep(0.01)
    return last_look(look, f"not in {seconds:.0f} s: {what}")


def last_look(look: Callable[[], Result | None], complaint: str) -> Result:
    """Return a true answer of `look`, or fail with its variables and with what its calls have returned.

    Most conditions are comparisons, whose own result only says False.
    """
    __tracebackhide__ = True
    here, sights = inspect.currentframe(), deque[str](maxlen=MAX_SIGHTS)

    def note(frame: FrameType, event: str, value: object) -> None:
        if event != "return":
            return
        if frame.f_back is here:
            variables = ((name, each) for name, each in frame.f_locals.items() if _is_telling(each))
            sights.extend(f"{name} = {_shown(each)}" for name, each in variables)
        elif (
            not frame.f_code.co_name.startswith(("<", "__"))
            and _is_telling(value)
            and _is_called_by_condition(frame, here)
        ):
            sights.append(f"{frame.f_code.co_name}() returned {_shown(value)}")

    earlier = sys.getprofile()
    sys.setprofile(note)
    try:
        found = look()
    finally:
        sys.setprofile(earlier)
    if not found:
        raise AssertionError("\n  ".join([f"{complaint}; last seen: {found!r}", *sights]))
    return found


def _is_called_by_condition(frame: FrameType, top: FrameType) -> bool:
    """Whether the condition has made a call, itself or through other functions of its own file."""
    files = set()
    while (frame := frame.f_back) not in (top, None):
        files.add(frame.f_code.co_filename)
    return len(files) == 1


def _is_telling(value: object) -> bool:
    return not callable(value) and type(value).__repr__ is not object.__repr__


def _shown(value: object) -> str:
    text = repr(value)
    return text if len(text) <= MAX_CHARACTERS else f"{text[: MAX_CHARACTERS // 2]} … {text[-MAX_CHARACTERS // 2 :]}"
