"""Relays the calls of one client, which `POST /grpc` has connected, to the builder."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from urllib.parse import unquote

from shoal.builder.grpc import (
    FAILED_PRECONDITION,
    INVALID_ARGUMENT,
    MESSAGE,
    RESPONSE_HEADERS,
    STATUS,
    UNAVAILABLE,
    failure,
    frame,
    messages,
    refuse,
)
from shoal.builder.http2 import Connection, Headers, Stream, StreamClosed
from shoal.builder.image_endpoint import Build
from shoal.builder.links import BuilderLink
from shoal.core.build.control import (
    SERVICE,
    change_solve_response,
    change_status,
    change_workers,
    reference_of,
    user_text,
)
from shoal.errors import ShoalError
from shoal.lib.supervise import cancel_and_wait, shielded

GONE = "the builder ended in the middle of the build: run the command again"
# has the error once more, with more details, which clients prefer
DETAILS = b"grpc-status-details-bin"

Change = Callable[[bytes], bytes]


class ControlRelay:
    """One client's calls, on their way to BuildKit.

    Args:
        connect: connects to the builder, starting it if necessary; raises ShoalError with what the user can do.
        gateway: the address for `host-gateway` in containers of a build.
    """

    def __init__(self, connect: Callable[[], Awaitable[BuilderLink]], gateway: str) -> None:
        self._connect = connect
        self._connecting: asyncio.Future[BuilderLink] | None = None
        self._gateway = gateway
        self._builds: dict[str, Build] = {}

    async def run(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve the client until it disconnects."""
        try:
            await Connection(reader, writer, is_client=False).run(self._relay)
        finally:
            connecting = self._connecting
            if connecting is not None:
                connecting.cancel()
                await asyncio.wait([connecting])
                if not connecting.cancelled() and connecting.exception() is None:
                    await connecting.result().close()

    async def _relay(self, client: Stream) -> None:
        if self._connecting is None:
            self._connecting = asyncio.ensure_future(self._connect())
        try:
            link = await shielded(self._connecting)
        except ShoalError as error:
            # clients print this text; without the call they would start a builder of their own
            await refuse(client, FAILED_PRECONDITION, error.message)
            return
        method = dict(client.headers)[b":path"].decode().removeprefix(SERVICE)
        try:
            await self._relay_method(method, link, client)
        finally:
            # buildx may ask to build without the cache in calls that Shoal doesn't read
            if method in ("Solve", "Prune"):
                link.recent.forget()

    async def _relay_method(self, method: str, link: BuilderLink, client: Stream) -> None:
        if method == "Solve":
            await self._solve(link, client)
        elif method == "Status":
            await self._status(link, client)
        elif method == "ListWorkers":
            await self._list_workers(link, client)
        else:
            await _pass_on(client, link)

    async def _list_workers(self, link: BuilderLink, client: Stream) -> None:
        request = await _only_message(client)
        if (known := link.workers.recall(request)) is not None:
            await client.respond(RESPONSE_HEADERS)
            await client.write(frame(known))
            await client.end(((STATUS, b"0"),))
            return

        def change(response: bytes) -> bytes:
            changed = change_workers(response, self._gateway)
            link.workers.remember(request, changed)
            return changed

        await _pass_on(client, link, change, request)

    async def _solve(self, link: BuilderLink, client: Stream) -> None:
        request = await _only_message(client)
        async with link.images.open_build() as build:
            try:
                changed = link.images.prepare(request, build)
            except ShoalError as error:
                await refuse(client, INVALID_ARGUMENT, error.message)
                return
            self._builds[reference_of(request)] = build

            def change(response: bytes) -> bytes:
                return change_solve_response(response, build.image_id, build.names) if build.image_id else response

            await _pass_on(client, link, change, changed, build)

    async def _status(self, link: BuilderLink, client: Stream) -> None:
        request = await _only_message(client)
        reference = reference_of(request)

        def change(response: bytes) -> bytes:
            build = self._builds.get(reference)
            return change_status(response, build.endpoint, build.names) if build is not None else response

        await _pass_on(client, link, change, request)


async def _only_message(stream: Stream) -> bytes:
    async for message in messages(stream):
        return message
    raise StreamClosed("the client sent no request")


async def _pass_on(
    client: Stream,
    link: BuilderLink,
    change: Change | None = None,
    request: bytes | None = None,
    build: Build | None = None,
) -> None:
    """Relay a call.

    Args:
        client: the client's call.
        link: the connection to the builder.
        change: applied to each response.
        request: the only message of the client, if it has been read.
        build: the texts of errors are about this build.
    """
    headers: Headers = ()
    builder: Stream | None = None
    sending: asyncio.Task[None] | None = None
    try:
        builder = await link.connection.request(client.headers)
        sending = asyncio.create_task(_send(client, builder, request))
        headers = await builder.response()
        if builder.is_complete and not builder.trailers:
            # an error alone is a response that consists of headers
            await client.respond(_explained(headers, build), is_last=True)
            return
        await client.respond(headers)
        if change is None:
            while data := await builder.read():
                await client.write(data)
        else:
            async for message in messages(builder):
                await client.write(frame(change(message)))
        await client.end(_explained(builder.trailers, build))
    except StreamClosed:
        if client.is_closed:
            return
        # the client would otherwise report a code instead of a reason
        if headers:
            await client.end(failure(UNAVAILABLE, GONE))
        else:
            await client.respond((*RESPONSE_HEADERS, *failure(UNAVAILABLE, GONE)), is_last=True)
    finally:
        await cancel_and_wait(sending)
        if builder is not None:
            if not builder.is_complete:
                builder.cancel()
            builder.forget()


async def _send(client: Stream, builder: Stream, request: bytes | None) -> None:
    """Send the client's data to the builder, and later its cancellation."""
    if request is not None:
        await builder.write(frame(request))
    else:
        while data := await client.read():
            await builder.write(data)
    await builder.end()
    await client.wait_until_closed()
    builder.cancel()


def _explained(trailers: Headers, build: Build | None) -> Headers:
    """Return the end of a call with an error's text in the user's words."""
    text = unquote(dict(trailers).get(MESSAGE, b"").decode("utf-8", "replace"))
    if build is None or not text:
        return trailers
    shown = build.failure or user_text(text, build.endpoint, build.names)
    if shown == text:
        return trailers
    status = failure(0, shown)[1:]
    return (*(each for each in trailers if each[0] not in (MESSAGE, DETAILS)), *status)
