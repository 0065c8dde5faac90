"""`/containers/{id}/attach`, `/attach/ws` and `/resize`: a container's main process; also its ports."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, closing, suppress

from aiohttp import web

from shoal.api.container_lookup import open_container
from shoal.api.detach_keys import parse_detach_keys
from shoal.api.hijack import HijackedResponse, WebSocketConnection, finishing, hijack, relay, write_error
from shoal.api.requests import flag, terminal_size
from shoal.api.responses import empty_response
from shoal.api.routing import Route
from shoal.api.streams import cancelled_at_shutdown
from shoal.errors import InvalidArgument, ShoalError
from shoal.model.containers.streams import AttachOptions
from shoal.model.tokens import DEPLOY

# docker-py loses output that it receives together with the headers; Docker is never that fast
HEADERS_ALONE_SECONDS = 0.05


def _options(request: web.Request) -> AttachOptions:
    return AttachOptions(
        stdin=flag(request, "stdin"),
        stdout=flag(request, "stdout"),
        stderr=flag(request, "stderr"),
        logs=flag(request, "logs"),
        stream=flag(request, "stream"),
    )


async def attach(request: web.Request) -> web.StreamResponse:
    """Attach the client's connection to a container."""
    await request.read()
    keys = parse_detach_keys(request.query.get("detachKeys", ""))
    async with open_container(request) as found:
        stream = await found.attach(_options(request))
        multiplexed = not found.container.config.tty
        try:
            connection = hijack(request, multiplexed=multiplexed)
        except ConnectionError:
            await stream.close()
            raise
        if flag(request, "logs"):
            await asyncio.sleep(HEADERS_ALONE_SECONDS)
        async with finishing(connection, multiplexed=multiplexed):
            with cancelled_at_shutdown(request.app):
                await relay(connection, stream, multiplexed=multiplexed, detach_keys=None if multiplexed else keys)
    return HijackedResponse()


async def attach_by_websocket(request: web.Request) -> web.StreamResponse:
    """Attach a WebSocket to a container; messages carry raw bytes."""
    keys = parse_detach_keys(request.query.get("detachKeys", ""))
    async with open_container(request) as found:
        stream = await found.attach(_options(request))
        socket = web.WebSocketResponse()
        try:
            await socket.prepare(request)
        except BaseException:
            await stream.close()
            raise
        connection = WebSocketConnection(socket)
        try:
            with cancelled_at_shutdown(request.app):
                detach_keys = keys if found.container.config.tty else None
                await relay(connection, stream, multiplexed=False, detach_keys=detach_keys)
        except ShoalError as error:
            await write_error(connection, error, multiplexed=False)
        await socket.close()
    return socket


async def resize(request: web.Request) -> web.Response:
    """Resize a container's terminal."""
    height, width = terminal_size(request)
    async with open_container(request) as found:
        await found.resize(height, width)
    return empty_response(200)


async def connect_port(request: web.Request) -> web.StreamResponse:
    """Connect the client to a TCP port of a container, task or service."""
    await request.read()
    port = request.match_info["port"]
    if not (port.isdecimal() and len(port) <= 5 and 0 < int(port) <= 65535):
        raise InvalidArgument("port: use a number from 1 to 65535")
    async with open_container(request, or_service=True) as found, AsyncExitStack() as stack:
        stream = await found.connect_port(int(port))
        stack.push_async_callback(stream.close)
        connection = stack.enter_context(closing(hijack(request, multiplexed=False)))
        # the text of an error would be taken for data
        with suppress(ShoalError), cancelled_at_shutdown(request.app):
            await relay(connection, stream, multiplexed=False, detach_keys=None)
            await connection.finish()
    return HijackedResponse()


ROUTES = (
    Route("POST", "/shoal/containers/{id}/ports/{port}", connect_port, DEPLOY),
    Route("POST", "/containers/{id}/attach", attach, DEPLOY),
    Route("GET", "/containers/{id}/attach/ws", attach_by_websocket, DEPLOY),
    Route("POST", "/containers/{id}/resize", resize, DEPLOY),
)
