"""Lets a test be a coroutine."""

import functools
from collections.abc import Callable, Coroutine
from typing import Any

import uvloop


def on_uvloop(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Run a test on the daemon's event loop."""
    return functools.wraps(test)(lambda **fixtures: uvloop.run(test(**fixtures)))
