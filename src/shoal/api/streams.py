"""Log streams: multiplexed frames, line prefixes, query parameters, and requests that last until the client leaves."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import lru_cache
from typing import Any
from urllib.parse import quote_plus

from aiohttp import web

from shoal.api.requests import flag, time_parameter_ns
from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.supervise import cancel_and_wait
from shoal.lib.units import format_time_fixed
from shoal.model.base import Struct
from shoal.model.containers.container import LogLine, LogOptions

MULTIPLEXED = "application/vnd.docker.multiplexed-stream"
RAW = "application/vnd.docker.raw-stream"
MULTIPLEXED_SINCE = (1, 42)
# aiohttp doesn't report the disconnect of a client that sends nothing, so streams poll for it
CLIENT_POLL_SECONDS = 1.0
# requests that stream until the client disconnects: they would delay the daemon's shutdown
# the identities of the requests that follow events
EVENT_LISTENERS: web.AppKey[set[int]] = web.AppKey("shoal_event_listeners")
OPEN_STREAMS: web.AppKey[set[asyncio.Task[Any]]] = web.AppKey("shoal_open_streams")
STREAM_NUMBERS = {"stdin": 0, "stdout": 1, "stderr": 2, "systemerr": 3}
# lines available at the same time are sent together in chunks of about this size
PIECE_BYTES = 64 << 10


class LogRequest(Struct):
    """A client's selection of log lines and their format."""

    options: LogOptions
    timestamps: bool = False
    details: bool = False
    # if it is given, all lines are sent as those of this stream
    only_stream: str = ""


def read_log_request(
    request: web.Request, no_stream: type[ShoalError] = InvalidArgument, takes_any_tail: bool = False
) -> LogRequest:
    """Parse the query parameters of a log route.

    `takes_any_tail`: like Docker for single containers, treat a malformed tail as `all`.

    Raises:
        ShoalError: neither stdout nor stderr is selected; raised as `no_stream`.
        InvalidArgument: a malformed time or tail.
    """
    stdout, stderr = flag(request, "stdout"), flag(request, "stderr")
    if not stdout and not stderr:
        raise no_stream("Bad parameters: you must choose at least one stream")
    options = LogOptions(
        stdout=stdout,
        stderr=stderr,
        follow=flag(request, "follow"),
        since_ns=time_parameter_ns(request, "since"),
        until_ns=time_parameter_ns(request, "until"),
        tail=_tail(request, takes_any_tail),
    )
    return LogRequest(options=options, timestamps=flag(request, "timestamps"), details=flag(request, "details"))


def _tail(request: web.Request, takes_any: bool) -> int | None:
    text = request.query.get("tail", "")
    if text in ("", "all") or text.startswith("-"):
        return None
    if not (text.isascii() and text.isdigit()):
        if takes_any:
            return None
        raise InvalidArgument('tail value must be a positive integer or "all"')
    return int(text)


def format_line(
    line: LogLine, request: LogRequest, attributes: Mapping[str, str] | None, *, multiplexed: bool
) -> bytes:
    """Format a line for sending.

    Args:
        line: the line.
        request: decides whether timestamps and details are included.
        attributes: details of the task or container; None if there are none.
        multiplexed: put the line in a frame that names its stream.
    """
    return format_lines((line,), request, attributes, multiplexed=multiplexed)


def format_lines(
    lines: Iterable[LogLine], request: LogRequest, attributes: Mapping[str, str] | None, *, multiplexed: bool
) -> bytes:
    """Format lines for sending, like `format_line`."""
    details = details_prefix(attributes) if request.details and attributes is not None else b""
    return b"".join(each_formatted(lines, request, details, multiplexed=multiplexed))


def each_formatted(lines: Iterable[LogLine], request: LogRequest, details: bytes, *, multiplexed: bool) -> list[bytes]:
    """Long logs spend their time here, so it makes few calls a line. `details`: from `details_prefix`, or empty."""
    formatted: list[bytes] = []
    prefix, prefix_ns = details, -1
    for line in lines:
        if request.timestamps and line.at_ns != prefix_ns:
            # lines written together share a timestamp
            prefix, prefix_ns = format_time_fixed(line.at_ns).encode() + b" " + details, line.at_ns
        payload = prefix + line.data
        head = frame_head(request.only_stream or line.stream, len(payload)) if multiplexed else b""
        formatted.append(head + payload)
    return formatted


def details_prefix(attributes: Mapping[str, str]) -> bytes:
    return details_text(attributes).encode() + b" "


def warning_line(reason: str, now_ns: int) -> LogLine:
    """Return a line reporting missing output. It's an ordinary line because clients stop at an error frame."""
    text = f"warning: incomplete log stream. some logs could not be retrieved for the following reasons: {reason}\n"
    return LogLine(stream="stderr", at_ns=now_ns, data=text.encode())


def details_text(attributes: Mapping[str, str]) -> str:
    """Format attributes as `key=value` pairs, sorted by key and escaped as in a query string."""
    return ",".join(f"{quote_plus(key)}={quote_plus(attributes[key])}" for key in sorted(attributes))


def frame(stream: str, payload: bytes) -> bytes:
    """Wrap a payload in a frame."""
    return frame_head(stream, len(payload)) + payload


@lru_cache(maxsize=4096)
def frame_head(stream: str, size: int) -> bytes:
    """Return the start of a frame: stream number, three zero bytes, 4-byte length."""
    return bytes((STREAM_NUMBERS[stream], 0, 0, 0)) + size.to_bytes(4, "big")


def stream_response(version: tuple[int, int], *, multiplexed: bool) -> web.StreamResponse:
    """Return an unprepared response with Docker's media type for this API version."""
    media_type = MULTIPLEXED if multiplexed and version >= MULTIPLEXED_SINCE else RAW
    return BufferedResponse(headers={"Content-Type": media_type})


class BufferedResponse(web.StreamResponse):
    """A response that collects the writes of one event loop iteration and sends them together."""

    def __init__(self, *, headers: Mapping[str, str]) -> None:
        super().__init__(headers=headers)
        self._buffer: list[bytes] = []
        self._buffered_bytes = 0
        self._sending: asyncio.Task[None] | None = None

    async def write(self, data: bytes | bytearray | memoryview) -> None:
        """Buffer data, waiting for the client if there is much to send. Raises ConnectionError."""
        if not data:
            return
        self._buffer.append(bytes(data))
        self._buffered_bytes += len(data)
        if self._buffered_bytes >= PIECE_BYTES:
            await self._send()
        elif self._sending is None:
            self._sending = asyncio.create_task(self._send_later())

    async def write_eof(self, data: bytes = b"") -> None:
        """Send what is buffered, and end the response."""
        await self._send()
        await super().write_eof(data)

    async def _send_later(self) -> None:
        try:
            # the next write or poll notices that the client disconnected
            with suppress(ConnectionError):
                while self._buffer:
                    await self._send()
        finally:
            self._sending = None

    async def _send(self) -> None:
        buffer, self._buffer, self._buffered_bytes = self._buffer, [], 0
        if buffer:
            await super().write(b"".join(buffer))


@contextmanager
def cancelled_at_shutdown(application: web.Application) -> Iterator[None]:
    """Cancel the enclosed work when the daemon shuts down."""
    task = asyncio.current_task()
    assert task is not None, "requests are handled in tasks"
    streams = application[OPEN_STREAMS]
    streams.add(task)
    try:
        yield
    finally:
        streams.discard(task)


async def cancel_streams(application: web.Application) -> None:
    """Cancel all open streams when the daemon shuts down."""
    streams = application[OPEN_STREAMS]
    for task in tuple(streams):
        task.cancel()


async def run_until_gone(request: web.Request, work: Coroutine[None, None, None]) -> None:
    """Run `work`, which streams to the client, until it ends or the client disconnects."""
    task = asyncio.create_task(work)
    try:
        with cancelled_at_shutdown(request.app):
            while not task.done():
                await asyncio.wait([task], timeout=CLIENT_POLL_SECONDS)
                if not task.done() and not _is_connected(request):
                    return
        error = task.exception()
        if error is not None and not _is_disconnect(error):
            raise error
    finally:
        # also takes the error of a write that fails just now, which asyncio would log
        await cancel_and_wait(task)


def _is_connected(request: web.Request) -> bool:
    return request.transport is not None and not request.transport.is_closing()


def _is_disconnect(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return all(_is_disconnect(inner) for inner in error.exceptions)
    return isinstance(error, ConnectionError)
