"""HTTP/2 connections, as a client and as a server, for gRPC. One task reads a connection; streams are read by others.

What a stream has received counts against its window until somebody reads it, so a slow reader slows the sender down.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.events import (
    DataReceived,
    Event,
    RequestReceived,
    ResponseReceived,
    StreamEnded,
    StreamReset,
    TrailersReceived,
    WindowUpdated,
)
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes, Settings

Headers = tuple[tuple[bytes, bytes], ...]

READ_BYTES = 1 << 20
WINDOW_BYTES = 8 << 20
FRAME_BYTES = 1 << 20
MAX_STREAMS = 1000
# gRPC reports errors in headers, and BuildKit adds stack traces to them; the library's limit is 64 KiB
MAX_HEADER_BYTES = 16 << 20


class StreamClosed(ConnectionError):
    """The other side has cancelled a stream, or the connection is gone."""


class Stream:
    """A request and its response."""

    def __init__(self, connection: Connection, stream_id: int, headers: Headers = ()) -> None:
        self.headers = headers  # of the request on a server; of the response on a client, once it has arrived
        self.trailers: Headers = ()
        self._connection = connection
        self._id = stream_id
        self._data: deque[tuple[bytes, int]] = deque()
        self._has_ended = False
        self._changed = asyncio.Event()
        self._closed = asyncio.Event()

    @property
    def is_complete(self) -> bool:
        """Whether everything that the other side sent has been read."""
        return self._has_ended and not self._data

    @property
    def is_closed(self) -> bool:
        """Whether the stream was cancelled, or its connection is gone."""
        return self._closed.is_set()

    async def response(self) -> Headers:
        """Wait for the headers of the response. Raises StreamClosed."""
        while not self.headers:
            await self._wait()
        return self.headers

    async def read(self) -> bytes:
        """Return the next piece of data, b"" at the end. Raises StreamClosed."""
        while not self._data:
            if self._has_ended:
                return b""
            await self._wait()
        data, window = self._data.popleft()
        if window:
            self._connection.acknowledge(self._id, window)
        return data

    async def _wait(self) -> None:
        if self.is_closed:
            raise StreamClosed("the other side closed the stream")
        self._changed.clear()
        await self._changed.wait()

    async def wait_until_closed(self) -> None:
        """Wait until the other side cancels the stream or disconnects."""
        await self._closed.wait()

    async def write(self, data: bytes) -> None:
        """Send data, waiting until the other side has capacity for it. Raises StreamClosed."""
        view = memoryview(data)
        while view:
            sent = await self._connection.send_data(self._id, view)
            view = view[sent:]
            if not sent:
                await self._wait()

    async def respond(self, headers: Iterable[tuple[bytes, bytes]], is_last: bool = False) -> None:
        """Send the headers of a response. Raises StreamClosed."""
        await self._connection.send_headers(self._id, headers, is_last)

    async def end(self, trailers: Iterable[tuple[bytes, bytes]] = ()) -> None:
        """End this side's data. Raises StreamClosed."""
        await self._connection.end_stream(self._id, tuple(trailers))

    def cancel(self) -> None:
        """Tell the other side that nobody is interested any more."""
        self._connection.reset_stream(self._id)
        self.close()

    def forget(self) -> None:
        """Drop the stream after its end, with whatever nobody has read of it."""
        self._connection.forget(self._id)
        for _, window in self._data:
            self._connection.acknowledge(self._id, window)

    def handle(self, event: Event) -> None:
        if isinstance(event, ResponseReceived):
            self.headers = tuple(event.headers)
        elif isinstance(event, DataReceived):
            self._data.append((event.data, event.flow_controlled_length))
        elif isinstance(event, TrailersReceived):
            self.trailers = tuple(event.headers)
        elif isinstance(event, StreamEnded):
            self._has_ended = True
        elif isinstance(event, StreamReset):
            self.close()
        self._changed.set()

    def close(self) -> None:
        """The stream can't be used any more."""
        self._closed.set()
        self._changed.set()


class Connection:
    """An HTTP/2 connection.

    Args:
        reader, writer: the connection below it.
        is_client: this side sends the requests.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, is_client: bool) -> None:
        self._reader = reader
        self._writer = writer
        config = H2Configuration(
            client_side=is_client,
            header_encoding=None,
            validate_inbound_headers=False,
            validate_outbound_headers=False,
            normalize_outbound_headers=False,
        )
        self._http = H2Connection(config)
        self._http.local_settings = Settings(
            client=is_client,
            initial_values={
                SettingCodes.INITIAL_WINDOW_SIZE: WINDOW_BYTES,
                SettingCodes.MAX_FRAME_SIZE: FRAME_BYTES,
                SettingCodes.MAX_CONCURRENT_STREAMS: MAX_STREAMS,
                SettingCodes.MAX_HEADER_LIST_SIZE: MAX_HEADER_BYTES,
            },
        )
        # the library applies changed settings only once they are acknowledged
        self._http.max_inbound_frame_size = FRAME_BYTES
        self._http.decoder.max_header_list_size = MAX_HEADER_BYTES
        self._streams: dict[int, Stream] = {}
        self._is_flushing = False
        # at once: clients give up if a server says nothing for 20 seconds
        self._http.initiate_connection()
        self._http.increment_flow_control_window(WINDOW_BYTES)
        self._flush()

    async def request(self, headers: Iterable[tuple[bytes, bytes]]) -> Stream:
        """Begin a request. Raises StreamClosed."""
        stream_id = self._http.get_next_available_stream_id()
        stream = self._streams[stream_id] = Stream(self, stream_id)
        await self.send_headers(stream_id, headers)
        return stream

    async def run(self, handle: Callable[[Stream], Awaitable[None]] | None = None) -> None:
        """Read the connection until it ends. A server calls `handle` for each request, in a task of its own."""
        async with asyncio.TaskGroup() as tasks:
            try:
                while data := await self._reader.read(READ_BYTES):
                    for event in self._http.receive_data(data):
                        if isinstance(event, RequestReceived) and handle is not None:
                            request = Stream(self, event.stream_id, tuple(event.headers))
                            self._streams[event.stream_id] = request
                            tasks.create_task(_handle(handle, request))
                        else:
                            self._dispatch(event)
                    # without waiting for the other side to read: it may be waiting for this one
                    self._flush()
            except (ConnectionError, ProtocolError):
                self._flush_now()
            finally:
                for stream in self._streams.values():
                    stream.close()
                self._writer.close()

    def _dispatch(self, event: Event) -> None:
        stream_id = getattr(event, "stream_id", None)
        if stream_id is None or (stream_id == 0 and isinstance(event, WindowUpdated)):
            # a change of the connection's window or of its settings concerns all streams
            for each in self._streams.values():
                each.handle(event)
        elif (stream := self._streams.get(stream_id)) is not None:
            stream.handle(event)
        elif isinstance(event, DataReceived) and event.flow_controlled_length:
            self.acknowledge(stream_id, event.flow_controlled_length)

    def close(self) -> None:
        self._flush_now()
        self._writer.close()

    def _flush(self) -> None:
        """Write what is to be sent, soon: headers, data and trailers of a short answer then leave together."""
        if not self._is_flushing:
            self._is_flushing = True
            asyncio.get_running_loop().call_soon(self._flush_now)

    def _flush_now(self) -> None:
        self._is_flushing = False
        data = self._http.data_to_send()
        if data and not self._writer.is_closing():
            self._writer.write(data)

    async def _send(self, work: Callable[[], None]) -> None:
        try:
            work()
        except ProtocolError as error:
            raise StreamClosed(str(error)) from None
        self._flush()
        await self._writer.drain()

    # for streams

    def forget(self, stream_id: int) -> None:
        """Drop a stream that is over."""
        self._streams.pop(stream_id, None)

    async def send_headers(self, stream_id: int, headers: Iterable[tuple[bytes, bytes]], is_last: bool = False) -> None:
        """Send headers or trailers. Raises StreamClosed."""
        await self._send(lambda: self._http.send_headers(stream_id, list(headers), end_stream=is_last))

    async def send_data(self, stream_id: int, data: memoryview) -> int:
        """Send as much data as the other side has capacity for; return how much that is. Raises StreamClosed."""
        sent = 0

        def send() -> None:
            nonlocal sent
            capacity = min(self._http.local_flow_control_window(stream_id), len(data))
            while sent < capacity:
                size = min(self._http.max_outbound_frame_size, capacity - sent)
                self._http.send_data(stream_id, data[sent : sent + size])
                sent += size

        await self._send(send)
        return sent

    async def end_stream(self, stream_id: int, trailers: Headers) -> None:
        """End this side's data, with trailers if there are any. Raises StreamClosed."""
        if trailers:
            await self.send_headers(stream_id, trailers, is_last=True)
        else:
            await self._send(lambda: self._http.end_stream(stream_id))

    def reset_stream(self, stream_id: int) -> None:
        """Cancel a stream; does nothing if it is over."""
        with suppress(ProtocolError):
            self._http.reset_stream(stream_id, ErrorCodes.CANCEL)
            self._flush()

    def acknowledge(self, stream_id: int, size: int) -> None:
        """Give the other side capacity for as much data as was read."""
        with suppress(ProtocolError):
            self._http.acknowledge_received_data(size, stream_id)
            self._flush()


async def _handle(handle: Callable[[Stream], Awaitable[None]], stream: Stream) -> None:
    with suppress(ConnectionError):
        await handle(stream)
    stream.forget()
