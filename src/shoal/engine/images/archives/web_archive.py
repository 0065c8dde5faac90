"""Fetches archives from the web for `docker import URL`."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from urllib.parse import urlsplit

import aiohttp
from yarl import URL

from shoal.engine.images.registry.connections import Connections
from shoal.engine.images.registry.errors import why_unconnected
from shoal.errors import Forbidden, InvalidArgument, NotFound, ShoalError, Unauthenticated, Unavailable
from shoal.lib.safe_text import without_passwords

STALL_SECONDS = 60.0
CHUNK_BYTES = 1 << 18
_HOST = re.compile(r"[a-zA-Z0-9._-]+|[0-9a-fA-F:.]+")
_ERRORS: dict[int, type[ShoalError]] = {401: Unauthenticated, 403: Forbidden, 404: NotFound}


def archive_url(text: str) -> str:
    """Return the URL of an archive; `HOST/PATH` means plain HTTP, as in Docker. Raises InvalidArgument."""
    url = text if "://" in text else f"http://{text}"
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and _HOST.fullmatch(parts.hostname or "") is not None
    except ValueError:
        is_valid = False
    if not is_valid:
        raise InvalidArgument(f'fromSrc "{text}": use a URL with http or https, or - for the body')
    return url


@asynccontextmanager
async def open_archive(url: str) -> AsyncIterator[AsyncIterator[bytes]]:
    """Request an archive, and provide its content. Raises NotFound, Unavailable or another ShoalError."""
    shown = without_passwords(url)
    try:
        async with (
            aclosing(Connections({"Accept-Encoding": "identity"}, STALL_SECONDS)) as connections,
            await connections.send("GET", URL(url, encoded=True)) as response,
        ):
            if response.status >= 400:
                kind = _ERRORS.get(response.status, ShoalError if response.status >= 500 else InvalidArgument)
                raise kind(f"failed to GET {shown} with status {response.status} {response.reason}")
            yield response.content.iter_chunked(CHUNK_BYTES)
    except (aiohttp.ClientError, TimeoutError, OSError) as error:
        raise Unavailable(f"cannot fetch {shown}: {why_unconnected(error, urlsplit(shown).netloc)}") from None
