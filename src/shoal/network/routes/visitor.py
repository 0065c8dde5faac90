"""Requests a page as a visitor would: through this node's own gateway, or from a task itself."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from http import HTTPStatus
from typing import Any

import aiohttp
from yarl import URL

from shoal.model.page_checks import TaskRequest
from shoal.model.routes import HTTPS_PORT, SiteAnswer

USER_AGENT = "Shoal deployment check"
CONNECT_SECONDS, ANSWER_SECONDS = 3.0, 10.0
# An application logs an error if its client leaves early. But a body may be a stream that never ends.
BODY_SECONDS = 0.05
MAX_HEADER_BYTES = 1 << 16
MAX_HEADERS = 500
_HEADERS = {"user-agent": USER_AGENT, "accept": "text/html,*/*"}
# what the gateway adds to the leader's request
_FORWARDED = {"x-forwarded-for": "127.0.0.1", "x-real-ip": "127.0.0.1", "x-forwarded-proto": "https"}
# each side of HTTP/2 begins with a frame of this type (RFC 9113, section 3.4)
_SETTINGS = b"\x04"
_HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(3) + _SETTINGS + bytes(5)


async def request_page(host: str, path: str, port: int = HTTPS_PORT) -> SiteAnswer | None:
    """Return None if the gateway itself fails, which says nothing about the site."""
    try:
        return await _get(f"https://127.0.0.1:{port}{path}", host, {})
    except aiohttp.ConnectionTimeoutError:
        return None
    except (TimeoutError, aiohttp.ServerDisconnectedError):
        return SiteAnswer(status=0)
    except (aiohttp.ClientError, OSError):
        return None


async def request_task(request: TaskRequest, channel: socket.socket) -> SiteAnswer | None:
    """`channel`: an unconnected socket of the namespace from which the task is reached.

    A gateway needs HTTP. Another proxy may speak another protocol, whose server replies otherwise, or hangs up as
    those of uwsgi and FastCGI do. That gives None.
    """
    headers = _FORWARDED | {"x-forwarded-host": request.host} | request.headers
    url = f"{request.protocol}://{request.address}:{request.port}{request.path}"
    unused = [channel]

    def only_socket(_address: object) -> socket.socket:
        # aiohttp connects again if the server has hung up
        if not unused:
            raise aiohttp.ServerDisconnectedError
        return unused.pop()

    try:
        if request.protocol == "h2c":
            return await _greet_in_http2(request, channel)
        return await _get(url, request.host, headers, socket_factory=only_socket)
    except (aiohttp.ClientConnectorError, TimeoutError):
        return SiteAnswer(status=0)
    except (aiohttp.ClientError, OSError):
        return SiteAnswer(status=0) if request.is_from_gateway else None


async def _get(url: str, host: str, headers: dict[str, str], **connecting: Any) -> SiteAnswer:
    session = aiohttp.ClientSession(
        # the certificate may not have been issued yet, and no authority vouches for the address of a task
        connector=aiohttp.TCPConnector(ssl=False, **connecting),
        timeout=aiohttp.ClientTimeout(total=ANSWER_SECONDS, connect=CONNECT_SECONDS),
        headers={name: value for name, value in (_HEADERS | {"host": host} | headers).items() if value},
        max_field_size=MAX_HEADER_BYTES,
        max_headers=MAX_HEADERS,
        auto_decompress=False,
    )
    name = host if url.startswith("https:") else None
    async with session, session.get(URL(url, encoded=True), server_hostname=name, allow_redirects=False) as response:
        await _skip_body(response)
        is_maintenance = response.status == HTTPStatus.SERVICE_UNAVAILABLE and "Retry-After" in response.headers
        return SiteAnswer(status=response.status, is_maintenance=is_maintenance)


async def _greet_in_http2(request: TaskRequest, channel: socket.socket) -> SiteAnswer:
    """Only find out whether the port speaks it, since a server for gRPC has no pages."""
    loop = asyncio.get_running_loop()
    channel.setblocking(False)
    async with asyncio.timeout(ANSWER_SECONDS):
        await loop.sock_connect(channel, (request.address, request.port))
        await loop.sock_sendall(channel, _HTTP2_PREFACE)
        frame = await loop.sock_recv(channel, MAX_HEADER_BYTES)
    return SiteAnswer(status=HTTPStatus.OK.value if frame[3:4] == _SETTINGS else 0)


async def _skip_body(response: aiohttp.ClientResponse) -> None:
    with suppress(TimeoutError, aiohttp.ClientError):
        async with asyncio.timeout(BODY_SECONDS):
            while await response.content.readany():
                pass
