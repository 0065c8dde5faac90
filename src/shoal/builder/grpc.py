"""gRPC over HTTP/2: messages in a stream, calls, and errors."""

from __future__ import annotations

from collections.abc import AsyncIterator
from urllib.parse import quote, unquote

from shoal.builder.http2 import Connection, Headers, Stream
from shoal.errors import ShoalError

STATUS, MESSAGE = b"grpc-status", b"grpc-message"
OK, INVALID_ARGUMENT, FAILED_PRECONDITION, UNIMPLEMENTED, UNAVAILABLE = 0, 3, 9, 12, 14
RESPONSE_HEADERS: Headers = ((b":status", b"200"), (b"content-type", b"application/grpc"))
_PREFIX_BYTES = 5


class CallFailed(ShoalError):
    """The other side answered a call with an error."""


def frame(message: bytes) -> bytes:
    """Return an uncompressed message as it stands in a stream."""
    return b"\0" + len(message).to_bytes(4, "big") + message


async def messages(stream: Stream) -> AsyncIterator[bytes]:
    """Yield the messages of a stream. Raises StreamClosed, and CallFailed if one is compressed."""
    buffer = bytearray()
    while data := await stream.read():
        buffer += data
        while len(buffer) >= _PREFIX_BYTES:
            end = _PREFIX_BYTES + int.from_bytes(buffer[1:_PREFIX_BYTES], "big")
            if len(buffer) < end:
                break
            if buffer[0]:
                raise CallFailed("compressed gRPC messages are not supported")
            message = bytes(buffer[_PREFIX_BYTES:end])
            del buffer[:end]
            yield message


def call_headers(method: str) -> Headers:
    """Return the headers that begin a call."""
    return (
        (b":method", b"POST"),
        (b":scheme", b"http"),
        (b":path", method.encode()),
        (b":authority", b"localhost"),
        (b"content-type", b"application/grpc"),
        (b"te", b"trailers"),
    )


async def call(connection: Connection, method: str, message: bytes) -> AsyncIterator[bytes]:
    """Send a message and yield the answers. Raises CallFailed, StreamClosed."""
    stream = await connection.request(call_headers(method))
    try:
        await stream.write(frame(message))
        await stream.end()
        headers = await stream.response()
        async for response in messages(stream):
            yield response
        check_status((*headers, *stream.trailers))
    finally:
        if not stream.is_complete:
            stream.cancel()
        stream.forget()


def check_status(headers: Headers) -> None:
    """Raise CallFailed if headers or trailers report an error."""
    found = dict(headers)
    if found.get(STATUS, b"0") != b"0":
        raise CallFailed(unquote(found.get(MESSAGE, b"").decode("utf-8", "replace")) or "the call failed")


def failure(code: int, text: str) -> Headers:
    """Return the trailers that report an error."""
    return ((STATUS, str(code).encode()), (MESSAGE, quote(text, safe=" !\"#$&'()*+,-./:;<=>?@[\\]^_`{|}~").encode()))


async def refuse(stream: Stream, code: int, text: str) -> None:
    """Answer a call with an error alone. Raises StreamClosed."""
    await stream.respond((*RESPONSE_HEADERS, *failure(code, text)), is_last=True)
