"""Requests a page through this node's own gateway, as a visitor would."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from http import HTTPStatus

import aiohttp
from yarl import URL

from shoal.model.routes import HTTPS_PORT, SiteAnswer

USER_AGENT = "Shoal deployment check"
CONNECT_SECONDS, ANSWER_SECONDS = 3.0, 10.0
# An application logs an error if its client leaves early. But a body may be a stream that never ends.
BODY_SECONDS = 0.05
MAX_HEADER_BYTES = 1 << 16


async def request_page(host: str, path: str, port: int = HTTPS_PORT) -> SiteAnswer | None:
    """Return None if the gateway itself fails, which says nothing about the site."""
    timeout = aiohttp.ClientTimeout(total=ANSWER_SECONDS, connect=CONNECT_SECONDS)
    headers = {"Host": host, "User-Agent": USER_AGENT, "Accept": "text/html,*/*"}
    url = URL(f"https://127.0.0.1:{port}{path}", encoded=True)
    try:
        async with (
            aiohttp.ClientSession(timeout=timeout, max_field_size=MAX_HEADER_BYTES, auto_decompress=False) as session,
            # the certificate may not have been issued yet, and the connection never leaves the host
            session.get(url, headers=headers, ssl=False, server_hostname=host, allow_redirects=False) as response,
        ):
            await _skip_body(response)
            is_maintenance = response.status == HTTPStatus.SERVICE_UNAVAILABLE and "Retry-After" in response.headers
            return SiteAnswer(status=response.status, is_maintenance=is_maintenance)
    except aiohttp.ConnectionTimeoutError:
        return None
    except (TimeoutError, aiohttp.ServerDisconnectedError):
        return SiteAnswer(status=0)
    except (aiohttp.ClientError, OSError):
        return None


async def _skip_body(response: aiohttp.ClientResponse) -> None:
    with suppress(TimeoutError, aiohttp.ClientError):
        async with asyncio.timeout(BODY_SECONDS):
            while await response.content.readany():
                pass
