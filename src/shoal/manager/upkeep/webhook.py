"""Sends a request to a webhook. Its address is a secret, so no error and no log line contains it."""

from __future__ import annotations

import ipaddress
import os
from urllib.parse import urlsplit

import aiohttp

from shoal.core.alerts.formats import WebhookRequest
from shoal.errors import Unavailable
from shoal.lib.host_trust import host_context

TIMEOUT_SECONDS = 15.0


async def post(address: str, request: WebhookRequest) -> None:
    """Return once the receiver has accepted a request. Raises Unavailable."""
    timeout = aiohttp.ClientTimeout(total=TIMEOUT_SECONDS)
    try:
        async with (
            aiohttp.ClientSession(timeout=timeout, trust_env=not _is_loopback(address)) as session,
            # a redirection would turn the request into a GET, which seems to succeed
            session.post(
                address, data=request.body, headers=request.headers, allow_redirects=False, ssl=host_context()
            ) as response,
        ):
            status = response.status
    except TimeoutError:
        raise Unavailable(f"the receiver did not answer within {TIMEOUT_SECONDS:g} s") from None
    except aiohttp.ClientSSLError:
        raise Unavailable("the receiver's certificate is not trusted, or it doesn't speak TLS") from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        number = error.errno if isinstance(error, OSError) else None
        reason = os.strerror(number) if number and number > 0 else type(error).__name__
        raise Unavailable(f"the receiver cannot be reached: {reason}") from None
    if not 200 <= status < 300:
        raise Unavailable(f"the receiver answered with status {status}")


def _is_loopback(address: str) -> bool:
    host = urlsplit(address).hostname or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
