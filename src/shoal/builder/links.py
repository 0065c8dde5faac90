"""Connections to a running builder: a `buildkitd`, or the one inside a Docker Engine."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from shoal.builder.http2 import READ_BYTES, Connection
from shoal.builder.image_endpoint import ImageEndpoint
from shoal.core.build.repeats import RecentBuilds
from shoal.errors import Unavailable
from shoal.lib.supervise import cancel_and_wait

# Docker's clients reach the BuildKit of an engine in the same way
UPGRADE = b"POST /grpc HTTP/1.1\r\nHost: docker\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
RESPONSE_SECONDS = 10.0
HTTP_1 = b"HTTP/1."
WORKERS_SECONDS = 60.0

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Workers:
    """What a builder can do, by request. It finds out by running programs, and buildx asks four times in a build."""

    def __init__(self) -> None:
        self._answers: dict[bytes, tuple[float, bytes]] = {}

    def recall(self, request: bytes) -> bytes | None:
        """Return a recent answer, None if there is none."""
        until, response = self._answers.get(request, (0.0, b""))
        return response if asyncio.get_running_loop().time() < until else None

    def remember(self, request: bytes, response: bytes) -> None:
        """Keep an answer for a while; emulators of other platforms may be installed later."""
        self._answers = {request: (asyncio.get_running_loop().time() + WORKERS_SECONDS, response)}


class BuilderLink:
    """A connection to the builder. The builder keeps running until all are closed.

    `dial` opens another connection to it, on which nothing has been said yet; it raises Unavailable.
    """

    def __init__(
        self,
        connection: Connection,
        dial: Callable[[], Awaitable[Streams]],
        images: ImageEndpoint,
        workers: Workers,
        recent: RecentBuilds,
        closed: Callable[[], None],
    ) -> None:
        self.connection = connection
        self.dial = dial
        self.images = images
        self.workers = workers
        self.recent = recent
        self._closed = closed
        self._running: asyncio.Task[None] | None = asyncio.create_task(connection.run(), name="builder")

    async def close(self) -> None:
        """Disconnect; does nothing the second time."""
        running, self._running = self._running, None
        if running is not None:
            await cancel_and_wait(running)
            self._closed()


async def connect(path: Path, is_engine: bool) -> Streams:
    """Connect to a builder's socket. Raises Unavailable."""
    try:
        async with asyncio.timeout(RESPONSE_SECONDS):
            reader, writer = await asyncio.open_unix_connection(path, limit=READ_BYTES)
            if is_engine:
                writer.write(UPGRADE)
                head = await reader.readuntil(b"\r\n\r\n")
                if b" 101 " not in head.partition(b"\r\n")[0]:
                    writer.close()
                    raise Unavailable(f"the Docker Engine at {path} does not build images: {head[:80]!r}")
            return reader, writer
    except (OSError, EOFError, TimeoutError) as error:
        raise Unavailable(f"the builder at {path} does not answer: {error or 'timeout'}") from error


async def is_docker_engine(path: Path) -> bool:
    """Tell whether a socket belongs to a Docker Engine instead of a `buildkitd`. Raises Unavailable."""
    try:
        async with asyncio.timeout(RESPONSE_SECONDS):
            reader, writer = await asyncio.open_unix_connection(path)
            writer.write(b"GET /_ping HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n")
            # a gRPC server answers with a frame of HTTP/2, or hangs up
            response = b""
            with suppress(ConnectionError):
                response = await reader.read(len(HTTP_1))
            writer.close()
    except (OSError, TimeoutError) as error:
        raise Unavailable(f"the builder at {path} does not answer: {error or 'timeout'}") from error
    return response.startswith(HTTP_1)
