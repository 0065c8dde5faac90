"""Sessions: through them the builder calls its client, for files of the context, secrets and credentials.

`POST /session` carries the client's own gRPC server as raw bytes, which the builder takes in messages of
`Control.Session`. For clients that have no such server, Shoal opens a session with one that knows the credentials.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import asynccontextmanager, closing, suppress

from shoal.builder.context_server import ContextServer
from shoal.builder.grpc import RESPONSE_HEADERS, STATUS, UNIMPLEMENTED, call_headers, frame, messages, refuse
from shoal.builder.http2 import READ_BYTES, Connection, Headers, Stream
from shoal.builder.links import BuilderLink, Streams
from shoal.core.build.control import SERVICE
from shoal.core.build.file_sync import METHOD as FILE_SYNC
from shoal.core.build.protobuf import Message
from shoal.core.build.tunnel import ENDING, Tunnel, opening
from shoal.engine.images.registry.credentials import credentials_for
from shoal.engine.protocol import RegistryCredentials
from shoal.errors import ShoalError
from shoal.lib.supervise import cancel_and_wait

METADATA = "x-docker-expose-session-"
# the builder may still have to take the last bytes when the client has gone
LAST_WORDS_SECONDS = 1.0
_HEALTH = "/grpc.health.v1.Health/Check"
_CREDENTIALS = "/moby.filesync.v1.Auth/Credentials"
_SERVING = 1


def session_metadata(headers: Iterable[tuple[str, str]]) -> Headers:
    """Return the headers of `POST /session` that describe the session to the builder."""
    return tuple(
        (name.lower().encode(), value.encode()) for name, value in headers if name.lower().startswith(METADATA)
    )


async def serve_session(
    link: BuilderLink, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, metadata: Headers
) -> None:
    """Carry bytes between a client and the builder until one of them has ended. Raises Unavailable."""
    with closing(writer):
        from_builder, to_builder = await link.dial()
        with closing(to_builder):
            to_builder.write(opening((*call_headers(f"{SERVICE}Session"), *metadata)))
            await _carry((reader, writer), (from_builder, to_builder))


async def _carry(client: Streams, builder: Streams) -> None:
    (from_client, to_client), (from_builder, to_builder) = client, builder
    tunnel, has_heard = Tunnel(), asyncio.Event()

    async def take() -> None:
        with suppress(ConnectionError, ShoalError):
            while not tunnel.has_ended and (data := await from_builder.read(READ_BYTES)):
                carried = tunnel.receive(data)
                has_heard.set()
                if carried:
                    _write(to_client, [carried])
                    await to_client.drain()
                if replies := tunnel.replies():
                    _write(to_builder, [replies])

    async def give() -> None:
        with suppress(ConnectionError):
            while data := memoryview(await from_client.read(READ_BYTES)):
                while data:
                    while not (capacity := tunnel.capacity):
                        has_heard.clear()
                        await has_heard.wait()
                    _write(to_builder, tunnel.send(data[:capacity]))
                    data = data[capacity:]
                await to_builder.drain()
            _write(to_builder, [ENDING])

    taking, giving = asyncio.create_task(take()), asyncio.create_task(give())
    try:
        await asyncio.wait({taking, giving}, return_when=asyncio.FIRST_COMPLETED)
        if not taking.done():
            await asyncio.wait({taking}, timeout=LAST_WORDS_SECONDS)
    finally:
        await cancel_and_wait(taking, giving)


def _write(writer: asyncio.StreamWriter, parts: Iterable[bytes | memoryview]) -> None:
    # uvloop raises a RuntimeError for a write to a closed connection
    if writer.is_closing():
        raise ConnectionResetError("the connection is closed")
    writer.writelines(parts)


@asynccontextmanager
async def credentials_session(
    link: BuilderLink,
    session_id: str,
    credentials: Mapping[str, RegistryCredentials],
    files: ContextServer | None = None,
) -> AsyncIterator[None]:
    """Open a session through which the builder gets credentials, given by registry, and perhaps its context."""
    methods = (_HEALTH, _CREDENTIALS, *((FILE_SYNC,) if files is not None else ()))

    async def answer(call: Stream) -> None:
        method = dict(call.headers)[b":path"].decode()
        if method == FILE_SYNC and files is not None:
            await files.answer(call)
            return
        if method not in methods:
            await refuse(call, UNIMPLEMENTED, f"unknown method {method}")
            return
        async for request in messages(call):
            if method == _HEALTH:
                response = Message().having(1, _SERVING)
            else:
                found = credentials_for(Message.parse(request).text(1), credentials)
                # BuildKit takes a secret without a user for an identity token
                user = "" if found.identity_token else found.username
                response = Message().having(1, user).having(2, found.identity_token or found.password)
            await call.respond(RESPONSE_HEADERS)
            await call.write(frame(response.encode()))
            await call.end(((STATUS, b"0"),))
            return

    prefix = METADATA.encode()
    metadata = (
        (prefix + b"uuid", session_id.encode()),
        (prefix + b"name", b"build"),
        (prefix + b"sharedkey", files.shared_key.encode() if files is not None else b""),
        *((prefix + b"grpc-method", method.encode()) for method in methods),
    )
    ours, theirs = socket.socketpair()
    tunnel = asyncio.create_task(serve_session(link, *await asyncio.open_unix_connection(sock=theirs), metadata))
    server = Connection(*await asyncio.open_unix_connection(sock=ours), is_client=False)
    serving = asyncio.create_task(server.run(answer))
    try:
        yield
    finally:
        await cancel_and_wait(serving, tunnel)
