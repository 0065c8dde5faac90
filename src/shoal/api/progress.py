"""Streams the progress of a pull, a push or a load.

Even lines that are known at once must be streamed: docker-py reads a response with a length as a single object.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping

import structlog
from aiohttp import web

from shoal.api.responses import encode
from shoal.api.streams import run_until_gone
from shoal.errors import ShoalError
from shoal.lib.json_types import Json

_log = structlog.get_logger(__name__)


def error_step(error: ShoalError) -> Json:
    """Return the line that reports an error within a stream."""
    return {"errorDetail": {"message": error.message}, "error": error.message}


async def stream_progress(
    request: web.Request, steps: AsyncIterator[Json], headers: Mapping[str, str] | None = None
) -> web.StreamResponse:
    """Send progress as JSON lines. An error before the first line sets the status, later ones are sent as a line."""
    first = await anext(steps, None)
    response = web.StreamResponse(headers={"Content-Type": "application/json", **(headers or {})})
    await response.prepare(request)

    async def send() -> None:
        if first is not None:
            await response.write(encode(first) + b"\r\n")
        try:
            async for step in steps:
                await response.write(encode(step) + b"\r\n")
        except ShoalError as error:
            _log.info("transfer failed after the response had started", path=request.path, reason=error.message)
            await response.write(encode(error_step(error)) + b"\r\n")

    await run_until_gone(request, send())
    return response
