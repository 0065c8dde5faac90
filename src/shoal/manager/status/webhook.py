"""Calls a webhook, a heartbeat or Apprise. Their addresses are secrets, so no error and no log line contains them."""

from __future__ import annotations

import asyncio
import ipaddress
import os
import sys
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from urllib.parse import urlsplit

import aiohttp

from shoal.core.status.notifications.formats import WebhookRequest
from shoal.errors import Unavailable
from shoal.lib.host_trust import host_context
from shoal.manager.status import apprise_sender
from shoal.manager.status.refusals import MessageRefused, PartlyDelivered

TIMEOUT_SECONDS = 15.0
# it needs some seconds to load on a small host
APPRISE_SECONDS = 30.0
MAX_ANSWER_BYTES = 100
_BUSY_STATUSES = (408, 429)
# Healthchecks answers with status 200 even for a check that doesn't exist
_REFUSALS = (b"OK (not found)", b"OK (rate limited)", b'{"ok":false')


async def post(address: str, request: WebhookRequest) -> None:
    """Return once the receiver has accepted a request. Raises Unavailable."""
    if request.is_for_apprise:
        await _run_apprise(address, request.body)
    else:
        await _call("POST", address, request)


async def _run_apprise(url: str, message: bytes) -> None:
    service, command = url.partition(":")[0], (sys.executable, "-P", "-m", apprise_sender.__name__)
    try:
        process = await asyncio.create_subprocess_exec(*command, stdin=PIPE, stdout=DEVNULL, stderr=DEVNULL)
    except OSError as error:
        raise Unavailable(f"Apprise can't be started: {error.strerror}") from None
    try:
        async with asyncio.timeout(APPRISE_SECONDS):
            await process.communicate(f"{url}\n".encode() + message)
    except TimeoutError:
        raise Unavailable(f"the receiver {service} did not answer within {APPRISE_SECONDS:g} s") from None
    finally:
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
    errors: dict[int | None, Unavailable] = {
        apprise_sender.UNKNOWN_URL: Unavailable(f"Apprise can't use the URL of {service}: correct it in the secret"),
        apprise_sender.NOT_ACCEPTED: MessageRefused(
            f"the receiver {service} cannot be reached, or refuses the message"
        ),
        apprise_sender.PARTLY_ACCEPTED: PartlyDelivered(
            f"the receiver {service} has refused some of the URL's recipients: remove those who have left"
        ),
    }
    if process.returncode:
        raise errors.get(process.returncode, Unavailable(f"Apprise has failed for {service}"))


async def ping(address: str) -> None:
    """Return once the receiver of a heartbeat has accepted a call. Raises Unavailable."""
    body = await _call("GET", address, WebhookRequest(headers={"Cache-Control": "no-cache"}, body=b""))
    if refusal := next((each for each in _REFUSALS if body.startswith(each)), None):
        raise Unavailable(f"the receiver ignored the call: it answered {refusal.decode()}")


async def _call(method: str, address: str, request: WebhookRequest) -> bytes:
    """Return the start of the answer to a GET."""
    timeout = aiohttp.ClientTimeout(total=TIMEOUT_SECONDS)
    try:
        async with (
            aiohttp.ClientSession(timeout=timeout, trust_env=not _is_loopback(address)) as session,
            # a redirection may turn a POST into a GET or lead to a login page, which seems to succeed
            session.request(
                method,
                address,
                data=request.body or None,
                headers=request.headers,
                allow_redirects=False,
                ssl=host_context(),
            ) as response,
        ):
            status = response.status
            body = await response.content.read(MAX_ANSWER_BYTES) if method == "GET" else b""
    except TimeoutError:
        raise Unavailable(f"the receiver did not answer within {TIMEOUT_SECONDS:g} s") from None
    except aiohttp.ClientSSLError:
        raise Unavailable("the receiver's certificate is not trusted, or it doesn't speak TLS") from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        number = error.errno if isinstance(error, OSError) else None
        reason = os.strerror(number) if number and number > 0 else type(error).__name__
        raise Unavailable(f"the receiver cannot be reached: {reason}") from None
    if not 200 <= status < 300:
        kind = MessageRefused if 400 <= status <= 500 and status not in _BUSY_STATUSES else Unavailable
        raise kind(f"the receiver answered with status {status}")
    return body


def _is_loopback(address: str) -> bool:
    host = urlsplit(address).hostname or ""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"
