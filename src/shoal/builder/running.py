"""A BuildKit that runs, and what this node keeps while it does. Loaded with the first build."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

from shoal.builder.grpc import call
from shoal.builder.http2 import Connection
from shoal.builder.image_endpoint import ImageEndpoint
from shoal.builder.launchers import listener_of
from shoal.builder.links import BuilderLink, Streams, Workers, connect, is_docker_engine
from shoal.core.build.control import SERVICE
from shoal.core.build.repeats import RecentBuilds
from shoal.errors import Unavailable
from shoal.lib.supervise import cancel_and_wait


class RunningBuildkit:
    """The BuildKit behind a socket, and the endpoint for it."""

    def __init__(self, socket: Path, endpoint: ImageEndpoint) -> None:
        self.socket = socket
        self.endpoint = endpoint
        self.recent = RecentBuilds()
        self._workers = Workers()
        self._is_engine = False
        self._pid = 0

    async def start(self) -> None:
        """Offer it this node's images. Raises Unavailable."""
        self._is_engine = await is_docker_engine(self.socket)
        self._pid = listener_of(self.socket)
        try:
            await self.endpoint.start(self._pid)
        except OSError as error:
            raise Unavailable(f"the builder at {self.socket} ended: {error.strerror}") from error

    def is_still_there(self) -> bool:
        """Whether the same process listens. One that was restarted may be in another network namespace."""
        return listener_of(self.socket) == self._pid

    async def _dial(self) -> Streams:
        return await connect(self.socket, self._is_engine)

    async def connect(self, closed: Callable[[], None]) -> BuilderLink:
        """Return a connection, which calls `closed` at its end. Raises Unavailable."""
        connection = Connection(*await self._dial(), is_client=True)
        return BuilderLink(connection, self._dial, self.endpoint, self._workers, self.recent, closed)

    async def request(self, method: str, request: bytes) -> list[bytes]:
        """Return the answers to a call. Raises ShoalError, ConnectionError."""
        connection = Connection(*await self._dial(), is_client=True)
        running = asyncio.create_task(connection.run())
        try:
            return [response async for response in call(connection, f"{SERVICE}{method}", request)]
        finally:
            await cancel_and_wait(running)
