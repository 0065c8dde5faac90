"""A connection to the keeper that carries a container's output live, and its terminal.

The terminal's master arrives as a file descriptor (SCM_RIGHTS), so input goes directly to the kernel.
"""

from __future__ import annotations

import asyncio
import json
import os
import socket
from typing import Any

from shoal.engine.keeper import listeners, wire
from shoal.errors import Unavailable
from shoal.lib.descriptors import Descriptor, resolve
from shoal.model.containers.streams import Output


class KeeperListener:
    """`terminal` is the master of the terminal, or None. Output from before `at_ns` is in the log. `waits`: the
    container isn't running yet; output and terminal arrive once `start` has returned.
    """

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._descriptors: list[int] = []
        self._stream: Descriptor | None = None
        self.terminal: Descriptor | None = None
        self.at_ns = 0
        self.waits = False

    async def begin(self, request: dict[str, Any]) -> None:
        """Send the request and read the answer. Raises Unavailable (refused), OSError, EOFError, ValueError."""
        loop = asyncio.get_running_loop()
        await loop.sock_sendall(self._connection, wire.encode(request))
        response = await self._read_response()
        if "error" in response:
            raise Unavailable(f"cannot attach to container {request['id']}: {response['error']}")
        self.at_ns = int(response["at_ns"])
        self.waits = bool(response.get("waits"))
        if not self.waits:
            self._take_streams()

    async def start(self) -> bool:
        """Wait until the container runs; returns False if the start failed or the keeper died."""
        if self.waits:
            try:
                await self._read_response()
            except (OSError, EOFError, ValueError):
                return False
            self.waits = False
            self._take_streams()
        return True

    async def _read_response(self) -> dict[str, Any]:
        response = await self._message()
        while "event" in response:
            response = await self._message()
        return response

    def _take_streams(self) -> None:
        if self._descriptors:
            self.terminal = Descriptor(self._descriptors.pop(0))
        self._stream = Descriptor(self._connection.detach())

    async def _message(self) -> dict[str, Any]:
        header = await self._receive(wire.HEADER_BYTES)
        message: dict[str, Any] = json.loads(await self._receive(wire.body_length(header)))
        return message

    async def _receive(self, count: int) -> bytes:
        """Receive `count` bytes and any file descriptors that come with them."""
        found = b""
        loop = asyncio.get_running_loop()
        while len(found) < count:
            try:
                data, descriptors, _, _ = socket.recv_fds(self._connection, count - len(found), 4)
            except BlockingIOError:
                ready: asyncio.Future[None] = loop.create_future()
                loop.add_reader(self._connection.fileno(), resolve, ready)
                try:
                    await ready
                finally:
                    loop.remove_reader(self._connection.fileno())
                continue
            self._descriptors += descriptors
            if not data:
                raise EOFError("the keeper closed the connection")
            found += data
        return found

    async def read(self) -> Output | None:
        """Return the next piece of output, or None when the container exits (or the keeper dies)."""
        if self._stream is None:
            return None
        try:
            stream, length = listeners.read_header(await self._stream.read_exactly(listeners.HEADER_BYTES))
            return Output(stream=stream, data=await self._stream.read_exactly(length))
        except EOFError:
            return None

    def close(self) -> None:
        """Close the connection and the terminal."""
        self._connection.close()
        if self._stream is not None:
            self._stream.close()
        if self.terminal is not None:
            self.terminal.close()
        while self._descriptors:
            os.close(self._descriptors.pop())
