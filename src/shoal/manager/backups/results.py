"""Retries long work on a node after lost connections, and the write of its result."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from shoal.errors import ShoalError, Unavailable
from shoal.manager.volumes.work import DataWork
from shoal.model.actions import Action
from shoal.store.view import View

T = TypeVar("T")

RETRY_SECONDS = 1.0
# attempts that a lost connection may cut short, as when nodes look for a new leader
MAX_CONNECTIONS = 3


async def with_reconnections(attempt: Callable[[], Awaitable[T]]) -> T:
    """Repeat an attempt whose connection is lost. Raises ShoalError."""
    for _ in range(MAX_CONNECTIONS - 1):
        try:
            return await attempt()
        except Unavailable:
            await asyncio.sleep(RETRY_SECONDS)
    return await attempt()


async def store_result(work: DataWork, plan: Callable[[View], Sequence[Action]]) -> None:
    """Write a plan, trying for as long as it has actions. A lost lead cancels this."""
    while plan(work.store.view):
        try:
            await work.store.update(plan)
            return
        except ShoalError:
            await asyncio.sleep(RETRY_SECONDS)
