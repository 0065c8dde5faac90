"""Finds out which of a task's volumes are on shared storage although its spec doesn't say so."""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.services.shared_storage import is_on_shared_storage
from shoal.engine.protocol import Engine
from shoal.errors import ShoalError


async def shared_among(engine: Engine, names: Iterable[str]) -> tuple[str, ...]:
    """Return those of these volumes that this node gets from a plugin or a file server."""
    found = []
    for name in names:
        try:
            volume = await engine.volumes.get(name)
        except ShoalError:
            continue
        if is_on_shared_storage(volume):
            found.append(name)
    return tuple(found)
