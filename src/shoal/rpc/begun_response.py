"""Ends an HTTP response that fails after it has begun. An error response would land in its body, and pass for data."""

from __future__ import annotations

import structlog
from aiohttp import web
from aiohttp.http import StreamWriter

_log = structlog.get_logger(__name__)


def break_off_if_begun(request: web.Request, reason: str) -> None:
    """Close the connection if a response is under way. Call this before returning an error response."""
    writer = request.writer
    has_begun = isinstance(writer, StreamWriter) and (writer.chunked or writer.length is not None)
    if has_begun and request.transport is not None:
        _log.warning("a response was broken off", method=request.method, path=request.path, reason=reason)
        request.transport.close()
