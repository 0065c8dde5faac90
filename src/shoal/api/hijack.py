"""Connections taken over from HTTP, carrying raw bytes in both directions, for exec and attach.

Clients ask for one with `Upgrade: tcp` (answered with 101) or without it (200, followed by raw bytes all the same).
Either side may close its sending direction and keep reading.
"""

from __future__ import annotations

import asyncio
import contextlib
import select
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Protocol

from aiohttp import WSMsgType, web

from shoal.api.context import CONTEXT
from shoal.api.detach_keys import DetachScanner
from shoal.api.routing import API_VERSION, api_version
from shoal.api.streams import CLIENT_POLL_SECONDS, MULTIPLEXED, MULTIPLEXED_SINCE, RAW, frame
from shoal.engine.protocol import ContainerStream
from shoal.errors import ShoalError
from shoal.lib.supervise import cancel_and_wait

READ_BYTES = 32 * 1024
# how long a client may take to close its side after the end of the output
LINGER_SECONDS = 1.0


class ClientConnection(Protocol):
    """The client's side of a stream."""

    async def read(self) -> bytes:
        """Return data from the client, b"" at the end of its input."""

    async def write(self, data: bytes) -> None:
        """Send data, waiting while the client does not read. Raises ConnectionError if the client is gone."""

    async def wait_until_gone(self) -> None:
        """Wait until the client has closed the connection in both directions."""


class _Protocol(asyncio.StreamReaderProtocol):
    """Replaces aiohttp's protocol, and passes `connection_lost` on to it so that it releases the connection."""

    def __init__(self, reader: asyncio.StreamReader, earlier: asyncio.BaseProtocol) -> None:
        super().__init__(reader)
        self._earlier = earlier

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._earlier.connection_lost(exc)


class HijackedConnection:
    """A connection that no longer carries HTTP."""

    def __init__(self, transport: asyncio.Transport, read_bytes: int = READ_BYTES) -> None:
        self._transport = transport
        self._reader = asyncio.StreamReader(limit=read_bytes)
        protocol = _Protocol(self._reader, transport.get_protocol())
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        self._writer = asyncio.StreamWriter(transport, protocol, self._reader, asyncio.get_running_loop())

    @property
    def streams(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """The connection for code that speaks another protocol on it."""
        return self._reader, self._writer

    async def read(self) -> bytes:
        """Return data from the client, b"" at the end of its input."""
        try:
            return await self._reader.read(READ_BYTES)
        except ConnectionError:
            return b""

    async def write(self, data: bytes) -> None:
        """Send data, waiting while the client does not read. Raises ConnectionError if the client is gone."""
        # uvloop raises a RuntimeError for a write to a closed connection
        if self._transport.is_closing():
            raise ConnectionResetError("the client disconnected")
        self._writer.write(data)
        await self._writer.drain()

    async def wait_until_gone(self) -> None:
        """Wait until the client has closed both directions.

        The kernel is polled: a half-closed connection ends reads as well, and asyncio does not report POLLHUP.
        """
        poll = select.poll()
        poll.register(self._transport.get_extra_info("socket").fileno(), 0)
        while not self._transport.is_closing() and not poll.poll(0):  # noqa: ASYNC110 - nothing announces it
            await asyncio.sleep(CLIENT_POLL_SECONDS)

    async def finish(self) -> None:
        """End the output and discard input until the client closes, too.

        Closing a socket with unread input resets the connection, which clients report as an error.
        """
        if not self._transport.is_closing() and self._transport.can_write_eof():
            self._transport.write_eof()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LINGER_SECONDS):
                    while await self.read():
                        pass

    def close(self) -> None:
        """Close the connection once everything has been sent."""
        self._transport.close()


class WebSocketConnection:
    """A client attached through a WebSocket; messages carry raw bytes."""

    def __init__(self, socket: web.WebSocketResponse) -> None:
        self._socket = socket
        self._closed = asyncio.Event()

    async def read(self) -> bytes:
        """Return data from the client, b"" once it has closed."""
        while True:
            message = await self._socket.receive()
            if message.type == WSMsgType.BINARY and message.data:
                return bytes(message.data)
            if message.type == WSMsgType.TEXT and message.data:
                return str(message.data).encode()
            if message.type not in (WSMsgType.BINARY, WSMsgType.TEXT):
                self._closed.set()
                return b""

    async def write(self, data: bytes) -> None:
        """Send a message."""
        await self._socket.send_bytes(data)

    async def wait_until_gone(self) -> None:
        """Wait until the client has closed the WebSocket."""
        await self._closed.wait()


class HijackedResponse(web.StreamResponse):
    """Returned by a handler after a hijack, when everything has been sent already."""

    def __init__(self) -> None:
        super().__init__()
        self.force_close()

    async def prepare(self, request: web.BaseRequest) -> None:
        """Do nothing: the response head has been sent."""

    async def write_eof(self, data: bytes = b"") -> None:
        """Do nothing: the output has been sent."""


def hijack(request: web.Request, *, multiplexed: bool) -> HijackedConnection:
    """Send the response head and take over the connection. The request body must have been read.

    Args:
        request: answered with 101 if it has an `Upgrade` header, otherwise with 200.
        multiplexed: output is sent in frames that name their stream; newer clients learn this from the media type.
    """
    transport = request.transport
    if transport is None or transport.is_closing():
        raise ConnectionResetError("the client disconnected")
    is_upgrade = "Upgrade" in request.headers
    names_frames = multiplexed and is_upgrade and api_version(request) >= MULTIPLEXED_SINCE
    head = [
        "HTTP/1.1 101 UPGRADED" if is_upgrade else "HTTP/1.1 200 OK",
        f"Content-Type: {MULTIPLEXED if names_frames else RAW}",
    ]
    if is_upgrade:
        head += ["Connection: Upgrade", "Upgrade: tcp"]
    head += [
        f"Api-Version: {API_VERSION}",
        "Docker-Experimental: false",
        "Ostype: linux",
        f"Server: Docker/{request.app[CONTEXT].version} (linux)",
    ]
    connection = HijackedConnection(transport)
    transport.write("\r\n".join([*head, "", ""]).encode())
    return connection


async def write_error(connection: ClientConnection, error: ShoalError, *, multiplexed: bool) -> None:
    """Report an error within the stream, as Docker does after the response head."""
    text = f"{error.message}\r\n".encode()
    await connection.write(frame("stdout", text) if multiplexed else text)


@asynccontextmanager
async def finishing(connection: HijackedConnection, *, multiplexed: bool) -> AsyncIterator[None]:
    """Close a hijacked connection after the block, first reporting a ShoalError raised in it to the client."""
    try:
        yield
    except ShoalError as error:
        # the client may have left before its command could start
        with contextlib.suppress(ConnectionError):
            await write_error(connection, error, multiplexed=multiplexed)
    else:
        await connection.finish()
    finally:
        connection.close()


async def relay(
    connection: ClientConnection, stream: ContainerStream, *, multiplexed: bool, detach_keys: bytes | None
) -> bool:
    """Copy data in both directions until the process ends, the client disconnects or types `detach_keys`.

    The stream is closed in every case.

    Args:
        connection: the client.
        stream: the process's input and output.
        multiplexed: send output in frames that name their stream.
        detach_keys: None without a terminal, where no input has a special meaning.

    Returns:
        Whether the client detached.
    """

    async def carry_output() -> None:
        while (piece := await stream.read()) is not None:
            await connection.write(frame(piece.stream, piece.data) if multiplexed else piece.data)

    async def carry_input() -> bool:
        scanner = DetachScanner(detach_keys) if detach_keys is not None else None
        while data := await connection.read():
            passed, detached = scanner.feed(data) if scanner is not None else (data, False)
            await stream.write(passed)
            if detached:
                return True
        await stream.close_input()
        await asyncio.Event().wait()
        return False

    output = asyncio.create_task(carry_output())
    typed = asyncio.create_task(carry_input())
    gone = asyncio.create_task(connection.wait_until_gone())
    try:
        await asyncio.wait({output, typed, gone}, return_when=asyncio.FIRST_COMPLETED)
        for task in (output, typed):
            error = task.exception() if task.done() else None
            if error is not None and not isinstance(error, ConnectionError):
                raise error
        return typed.done() and typed.exception() is None and not output.done()
    finally:
        await cancel_and_wait(output, gone)
        typed.cancel()
        await asyncio.gather(typed, return_exceptions=True)
        await stream.close()
