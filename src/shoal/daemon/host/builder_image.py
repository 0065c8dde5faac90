"""Gets the image of a builder that runs as a container, and keeps it current."""

from __future__ import annotations

import asyncio

import structlog

from shoal.builder.launchers import PROGRAM
from shoal.core.build.builder_image import is_due_for_renewal
from shoal.daemon.settings.values import DEFAULT_CONFIG_FILE
from shoal.engine.protocol import Images
from shoal.errors import NotFound, ShoalError, Unavailable
from shoal.lib.clock import Clock

_log = structlog.get_logger(__name__)

# a build waits so long for the registry's answer, and then for the newer image
ASKING_SECONDS, RENEWING_SECONDS = 10.0, 180.0


class BuilderImage:
    def __init__(self, images: Images, reference: str, clock: Clock) -> None:
        self._images, self._reference, self._clock = images, reference, clock
        self._tried_at_ns = 0

    def is_due(self) -> bool:
        """Whether `provide` would look for a newer one."""
        try:
            image = self._images.get(self._reference)
        except NotFound:
            return False
        return is_due_for_renewal(self._reference, image, self._tried_at_ns, self._clock.now_ns())

    async def provide(self) -> None:
        """Raises Unavailable only if the node has no such image at all."""
        try:
            self._images.get(self._reference)
        except NotFound:
            await self._pull_first()
        if self.is_due():
            await self._renew()

    async def _pull_first(self) -> None:
        try:
            await self._pull()
        except ShoalError as error:
            raise Unavailable(
                f"building images needs BuildKit, and this node has none. Pulling {self._reference} failed: "
                f'{error.message}. Load that image with "docker load", install {PROGRAM} on this node, or name the '
                f'socket of a running one as "buildkit-host" in {DEFAULT_CONFIG_FILE}'
            ) from error

    async def _renew(self) -> None:
        self._tried_at_ns = self._clock.now_ns()
        try:
            # a pull would keep trying a registry that doesn't answer
            await self._images.inspect_remote(self._reference, timeout_seconds=ASKING_SECONDS)
            async with asyncio.timeout(RENEWING_SECONDS):
                await self._pull()
        except (ShoalError, OSError) as error:
            reason = str(error) or "it took too long"
            _log.warning("the builder keeps its earlier image", image=self._reference, reason=reason)

    async def _pull(self) -> None:
        _log.info("pulling the builder", image=self._reference)
        async for _ in self._images.pull(self._reference):
            pass
