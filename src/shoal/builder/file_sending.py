"""Responds with a large file, which the kernel copies to the socket. With uvloop, aiohttp would copy it twice."""

from __future__ import annotations

import socket
from contextlib import suppress
from pathlib import Path

from aiohttp import web

from shoal.lib.threads import in_own_thread

STALLED_SECONDS = 600.0


async def send_file(request: web.Request, path: Path, content_type: str) -> web.StreamResponse:
    """Send a whole file as the only response on a connection without TLS."""
    response = web.StreamResponse(headers={"Content-Type": content_type})
    response.content_length = path.stat().st_size
    response.force_close()
    await response.prepare(request)
    transport = request.transport
    if transport is None or transport.is_closing() or request.method == "HEAD":
        return response
    if transport.get_write_buffer_size():
        # the file would overtake the headers; only a client that doesn't read its responses gets here
        transport.abort()
        return response
    own = transport.get_extra_info("socket")
    await in_own_thread(_send, socket.fromfd(own.fileno(), own.family, own.type), path)
    return response


def _send(connection: socket.socket, path: Path) -> None:
    # the client notices that the response is short
    with connection, suppress(OSError), path.open("rb") as file:
        connection.settimeout(STALLED_SECONDS)
        connection.sendfile(file)
