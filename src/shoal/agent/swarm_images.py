"""Gets images that other nodes of the swarm have and registries don't."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from shoal.core.images.shared import choose_image
from shoal.engine.protocol import Engine
from shoal.errors import NotFound, ShoalError
from shoal.language.image_reference import parse_reference
from shoal.lib.supervise import shielded
from shoal.model.containers.spec import PlatformImage


class SwarmImages:
    """Finds images on this node or fetches them through a manager.

    Args:
        engine: has this node's images.
        machine: `x86_64`, `aarch64`…
        obtain: fetches an image from the swarm and returns its id. Raises NotFound if no node has it, ShoalError.
    """

    def __init__(self, engine: Engine, machine: str, obtain: Callable[[str], Awaitable[str]]) -> None:
        self._engine = engine
        self._machine = machine
        self._obtain = obtain
        # tasks that need the same image share one transfer
        self._transfers: dict[str, asyncio.Task[str]] = {}

    async def find(self, name: str, chosen: tuple[PlatformImage, ...]) -> str:
        """Return the id of the image for this node's platform.

        Args:
            name: the name in the service's spec.
            chosen: the images chosen for the service; without any, the name is looked up in the swarm.

        Raises:
            NotFound: no node has it, or it was built for other platforms only.
            ShoalError: it can't be transferred.
        """
        reference = name
        if chosen:
            image = choose_image(chosen, self._machine)
            if image is None:
                built = " and ".join(each.platform for each in chosen)
                raise NotFound(f"it was built for {built} only, and this node is {self._machine}")
            reference = f"{parse_reference(name).name}@{image.digest}"
            try:
                return self._engine.images.get(reference).id
            except ShoalError:
                pass
        transfer = self._transfers.get(reference)
        if transfer is None:
            transfer = asyncio.create_task(self._transfer(reference), name=f"obtain {reference}")
            self._transfers[reference] = transfer
        return await shielded(transfer)

    async def _transfer(self, reference: str) -> str:
        try:
            return await self._obtain(reference)
        finally:
            del self._transfers[reference]
