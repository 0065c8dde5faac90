"""Pauses containers while their data is copied. The keeper ends the pause if the daemon dies or hangs."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Collection

from shoal.engine.engine import RuncEngine
from shoal.errors import Conflict, NotFound
from shoal.lib.clock import Clock
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.threads import uninterrupted
from shoal.model.containers.container import Container

# The keeper ends a pause this long after the daemon last put that off.
THAW_SECONDS = 10.0


@contextlib.asynccontextmanager
async def paused(
    engine: RuncEngine, clock: Clock, find_writers: Callable[[], Collection[Container]]
) -> AsyncIterator[Callable[[], None]]:
    """Provide a check that raises Conflict if a writer has gone on or has started since."""

    async def postpone_thaw(container: Container) -> None:
        await engine.deadlines.thaw_at(container.id, clock.boot_seconds() + THAW_SECONDS)

    async def keep_putting_off(container: Container) -> None:
        while True:
            await asyncio.sleep(THAW_SECONDS / 4)
            await postpone_thaw(container)

    async def resume(container: Container) -> None:
        with contextlib.suppress(Conflict, NotFound):
            await engine.changes.unpause(container.id)
        await engine.deadlines.thaw_at(container.id, None)

    def check_still() -> None:
        ids = {each.id for each in find_writers()}
        if ids != paused_ids or not all(map(engine.deadlines.is_frozen, ids)):
            raise Conflict("a container has gone on while its volume had to be still")

    async with contextlib.AsyncExitStack() as stack:
        # one that a user has paused stays so
        for container in (each for each in find_writers() if not each.state.paused):
            await postpone_thaw(container)
            stack.push_async_callback(lambda each: uninterrupted(resume(each)), container)
            stack.push_async_callback(cancel_and_wait, asyncio.create_task(keep_putting_off(container)))
            await uninterrupted(engine.changes.pause(container.id))
        paused_ids = {each.id for each in find_writers()}
        yield check_still
