"""Removes the copies of other nodes' images that this node fetched, once no container and no revision needs them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable

import structlog

from shoal.core.pruning.protected import spare_copies
from shoal.engine.protocol import Engine
from shoal.errors import Conflict, NotFound
from shoal.model.specs import ServiceSpec

_log = structlog.get_logger(__name__)

PAUSE_SECONDS = 1.0
# a manager's copies become spare without anything happening on its node
PERIOD_SECONDS = 60.0
_OCCASIONS = (("container", "destroy"), ("image", "pull"))
# returns None while it is unknown what is needed
NeededSpecs = Callable[[], Awaitable[Iterable[ServiceSpec] | None]]


async def remove_spare_copies(engine: Engine, needed_specs: NeededSpecs) -> None:
    """Look at the copies whenever a container is removed or another copy arrives, and from time to time."""
    follower = engine.events.follow()
    try:
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(PERIOD_SECONDS):
                    while not any((event.kind, event.action) in _OCCASIONS for event in await follower.wait()):
                        pass
            # removing a service destroys its containers one after the other
            await asyncio.sleep(PAUSE_SECONDS)
            await _remove_now(engine, needed_specs)
    finally:
        engine.events.leave(follower)


async def _remove_now(engine: Engine, needed_specs: NeededSpecs) -> None:
    tried: set[str] = set()
    while True:
        used = {container.image_id for container in engine.list()}
        copies = [copy for copy in engine.images.copies() if copy.id not in used and copy.id not in tried]
        # asked again for each copy, since a removal takes a while
        specs = await needed_specs() if copies else None
        spare = spare_copies(copies, specs) if specs is not None else []
        if not spare:
            return
        tried.add(spare[0].id)
        with contextlib.suppress(Conflict, NotFound):
            await engine.images.remove(spare[0].id)
            _log.info("removed a copy of an image that nothing needs", image=spare[0].digests[0])
