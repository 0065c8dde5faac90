"""The builder of this node: starts with the first build, and stops when nobody has built anything for a while."""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import msgspec
import structlog

from shoal.builder.kept_contexts import KeptContexts
from shoal.core.build.cache import (
    CacheRecord,
    PruneOptions,
    outdated_results,
    prune_request,
    read_disk_usage,
    read_pruned,
)
from shoal.engine.images.images import LocalImages
from shoal.errors import ShoalError, Unavailable
from shoal.lib.files import write_atomically
from shoal.lib.supervise import cancel_and_wait, shielded
from shoal.model.base import Struct

if TYPE_CHECKING:
    from shoal.builder.links import BuilderLink
    from shoal.builder.running import RunningBuildkit
    from shoal.builder.swarm_bases import SwarmBases

_log = structlog.get_logger(__name__)

# as long as people work on a Dockerfile between two builds
IDLE_SECONDS = 600.0
# the cache is trimmed after the builds of a deployment, and not after each of a series of deployments
TRIM_DELAY_SECONDS = 1.0
TRIM_PERIOD_SECONDS = 60.0


class _KnownCache(Struct):
    """What the cache of a builder contained when it stopped."""

    socket: str
    records: tuple[CacheRecord, ...]


class Launcher(Protocol):
    """Knows where a BuildKit is, or how to start one."""

    def socket(self) -> Path:
        """Return the socket that `start` would return now."""

    async def start(self) -> Path:
        """Start BuildKit unless it runs, and return its socket. Raises ShoalError with what the user can do."""

    async def root(self) -> Path | None:
        """Return the directory with the data of the BuildKit that `start` has started; None if it started none."""

    async def is_outdated(self) -> bool:
        """Whether `start` would give it other settings now. Raises ShoalError."""

    async def stop(self) -> None:
        """Stop it if `start` has started it, now or before this daemon was restarted."""


class Builder:
    """Relays the builds of this node's clients to its BuildKit.

    Args:
        images: the images of this node.
        machine: the kernel's name of this machine's architecture.
        launcher: starts the BuildKit.
        cache_file: remembers what the build cache contained when the builder stopped.
        announce: called after each new image, before the client learns that it is complete.
        idle_seconds: how long the builder waits for another build.
    """

    def __init__(
        self,
        images: LocalImages,
        machine: str,
        launcher: Launcher,
        cache_file: Path,
        announce: Callable[[], Awaitable[None]],
        idle_seconds: float = IDLE_SECONDS,
    ) -> None:
        self.images = images
        self.contexts = KeptContexts(cache_file.with_name("build-contexts"))
        self.machine = machine
        self.swarm: SwarmBases | None = None
        self._launcher = launcher
        self._cache_file = cache_file
        self._announce = announce
        self._idle_seconds = idle_seconds
        # builds of `POST /build`, by the id that their client chose
        self.running: dict[str, asyncio.Task[None]] = {}
        self._lock = asyncio.Lock()  # one start or stop at a time
        self.buildkit: RunningBuildkit | None = None
        self._links = 0
        self._trimmed_at = -math.inf
        self._idling: asyncio.Task[None] | None = None
        self._starting: asyncio.Task[None] | None = None
        self._sweeping: asyncio.Task[None] | None = None

    def start_up(self) -> None:
        """Stop a builder that an earlier daemon has left: no client is connected to it any more. Doesn't wait."""
        self._sweeping = asyncio.create_task(self._sweep(), name="old builder")

    async def _sweep(self) -> None:
        async with self._lock:
            with suppress(ShoalError):
                await self._launcher.stop()

    async def close(self) -> None:
        """Stop the builder with the daemon."""
        await cancel_and_wait(self._idling, self._starting, self._sweeping)
        await self._stop(even_if_used=True)

    async def connect(self) -> BuilderLink:
        """Connect to the builder, starting it if necessary. Raises ShoalError with what the user can do."""
        buildkit = await self._enter()
        try:
            return await buildkit.connect(self._leave)
        except BaseException:
            self._leave()
            raise

    async def _enter(self) -> RunningBuildkit:
        """Have the builder run until `_leave`."""
        self._links += 1
        self._stay()
        try:
            # shared with others, and not given up with the client: it may have to pull an image first
            if self._starting is None or self._starting.done():
                self._starting = asyncio.create_task(self._start(), name="builder")
            await shielded(self._starting)
            if self.buildkit is None:
                raise Unavailable("the builder is being stopped: run the command again")
        except BaseException:
            self._leave()
            raise
        return self.buildkit

    async def _request(self, method: str, request: bytes) -> list[bytes]:
        buildkit = await self._enter()
        try:
            return await buildkit.request(method, request)
        finally:
            self._leave()

    @asynccontextmanager
    async def link(self) -> AsyncIterator[BuilderLink]:
        """Connect to the builder for a while. Raises like `connect`."""
        link = await self.connect()
        try:
            yield link
        finally:
            await link.close()

    async def _start(self) -> None:
        from shoal.builder.image_endpoint import ImageEndpoint
        from shoal.builder.running import RunningBuildkit

        async with self._lock:
            if self.buildkit is not None and self.buildkit.is_still_there():
                # settings wait while others build; clients that come meanwhile wait for this
                if self._links > 1 or not await self._launcher.is_outdated():
                    return
                await self._launcher.stop()
            await self._forget()
            socket = await self._launcher.start()
            endpoint = ImageEndpoint(self.images, self.machine, self._announce, await self._launcher.root(), self.swarm)
            buildkit = RunningBuildkit(socket, endpoint)
            await buildkit.start()
            self.buildkit = buildkit
            _log.info("builder started", socket=str(buildkit.socket))

    async def _forget(self) -> None:
        buildkit, self.buildkit = self.buildkit, None
        if buildkit is not None:
            await buildkit.endpoint.stop()

    async def _stop(self, *, even_if_used: bool = False) -> None:
        async with self._lock:
            # a client may have come while this waited for the lock
            if self.buildkit is not None and (even_if_used or not self._links):
                await self._remember_cache(self.buildkit)
                await self._forget()
                await self._launcher.stop()
                _log.info("builder stopped")

    def _stay(self) -> None:
        if self._idling is not None:
            self._idling.cancel()
            self._idling = None

    def _leave(self) -> None:
        self._links -= 1
        if not self._links:
            self._stay()
            self._idling = asyncio.create_task(self._stop_later(), name="idle builder")

    async def _stop_later(self) -> None:
        delay_seconds = min(TRIM_DELAY_SECONDS, self._idle_seconds)
        await asyncio.sleep(delay_seconds)
        try:
            await self._trim_cache()
        except (ShoalError, OSError) as error:
            _log.warning("could not trim the build cache", reason=str(error))
        await asyncio.sleep(self._idle_seconds - delay_seconds)
        # from here on, a new client waits for the end and starts it again
        await shielded(self._stop())

    async def _trim_cache(self) -> None:
        """Remove the results of earlier releases, unless the BuildKit is somebody else's."""
        buildkit, now = self.buildkit, asyncio.get_running_loop().time()
        if buildkit is None or now - self._trimmed_at < TRIM_PERIOD_SECONDS or await self._launcher.root() is None:
            return
        if outdated := outdated_results(read_disk_usage(await buildkit.request("DiskUsage", b""))):
            await buildkit.request("Prune", prune_request(outdated))
        self._trimmed_at = now

    async def cache(self) -> tuple[CacheRecord, ...]:
        """Return the contents of the build cache; of a builder that is stopped, as they were then."""
        return (*await self._buildkit_cache(), *await asyncio.to_thread(self.contexts.records))

    async def _buildkit_cache(self) -> tuple[CacheRecord, ...]:
        if self.buildkit is None:
            try:
                known = msgspec.json.decode(self._cache_file.read_bytes(), type=_KnownCache)
            except (OSError, msgspec.MsgspecError):
                return ()
            # the settings may name another builder by now
            return known.records if known.socket == str(self._launcher.socket()) else ()
        return read_disk_usage(await self._request("DiskUsage", b""))

    async def _remember_cache(self, buildkit: RunningBuildkit) -> None:
        with suppress(ShoalError, ConnectionError, OSError):
            records = read_disk_usage(await buildkit.request("DiskUsage", b""))
            content = msgspec.json.encode(_KnownCache(socket=str(buildkit.socket), records=records))
            await asyncio.to_thread(write_atomically, self._cache_file, content, sync=False)

    async def prune(self, options: PruneOptions) -> tuple[CacheRecord, ...]:
        """Remove unused parts of the build cache; return them. A builder that has never built isn't started."""
        contexts = await asyncio.to_thread(self.contexts.prune, options)
        return (*await self._prune_buildkit(options), *contexts)

    async def _prune_buildkit(self, options: PruneOptions) -> tuple[CacheRecord, ...]:
        if not await self._buildkit_cache():
            return ()
        try:
            return read_pruned(await self._request("Prune", prune_request(options)))
        finally:
            if self.buildkit is not None:
                self.buildkit.recent.forget()
