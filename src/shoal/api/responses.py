"""Builds responses: JSON, errors, and long lists without blocking the event loop."""

from __future__ import annotations

import asyncio
import hashlib
import zlib
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

import msgspec
from aiohttp import web

from shoal.model.objects import Service, Task

SLICE_ITEMS = 200
MAX_ENCODED = 10_000
MIN_SWEPT = 100
JSON_TYPE = "application/json"

_encoder = msgspec.json.Encoder()


T = TypeVar("T", Service, Task)


class JsonCache:
    """Caches the JSON of objects until they change, so that listing them again is cheap."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[tuple[object, ...], msgspec.Raw]] = {}
        self._sweep_at = MIN_SWEPT

    def forget_removed(self, find: Callable[[str], object | None]) -> None:
        """Drop the objects that `find` no longer knows by id, whenever the cache has doubled."""
        if len(self._known) >= self._sweep_at:
            self._known = {id_: known for id_, known in self._known.items() if find(id_) is not None}
            self._sweep_at = max(MIN_SWEPT, 2 * len(self._known))

    def encode(self, value: T, view: Callable[[T], Any], *seen_versions: object) -> msgspec.Raw:
        """Return an object's JSON, calling `view` only if the cached JSON is out of date.

        `seen_versions` are the versions of other objects included in the view, and other values that it has.
        """
        versions = (value.meta.version, *seen_versions)
        known = self._known.get(value.id)
        if known is not None and known[0] == versions:
            return known[1]
        if len(self._known) >= MAX_ENCODED:
            self._known.clear()
            self._sweep_at = MIN_SWEPT
        encoded = msgspec.Raw(_encoder.encode(view(value)))
        self._known[value.id] = (versions, encoded)
        return encoded


ENCODED_SERVICES: web.AppKey[JsonCache] = web.AppKey("shoal_encoded_services")
ENCODED_TASKS: web.AppKey[JsonCache] = web.AppKey("shoal_encoded_tasks")


def json_response(value: Any, status: int = 200) -> web.Response:
    return web.Response(body=_encoder.encode(value) + b"\n", status=status, content_type=JSON_TYPE)


def unless_known(request: web.Request, response: web.StreamResponse) -> web.StreamResponse:
    """Answer a client that polls with `If-None-Match`: without a body if it has this one, and otherwise compressed."""
    if response.status != 200 or not isinstance(response, web.Response) or not isinstance(response.body, bytes):
        return response
    tag = f'"{hashlib.sha256(response.body).hexdigest()[:32]}"'
    if request.headers["If-None-Match"] == tag:
        return web.Response(status=304, headers={"ETag": tag})
    response.headers["ETag"] = tag
    if "deflate" in request.headers.get("Accept-Encoding", ""):
        response.headers["Content-Encoding"] = "deflate"
        response.body = zlib.compress(response.body, 1)
    return response


def error_response(status: int, message: str) -> web.Response:
    """Return an error response in Docker's format."""
    return json_response({"message": message}, status)


def empty_response(status: int = 200) -> web.Response:
    """Return a response without a body."""
    return web.Response(status=status, headers={"Content-Length": "0"} if status != 204 else {})


def encode(value: Any) -> bytes:
    """Encode a value as JSON."""
    return _encoder.encode(value)


async def list_response(items: Iterable[Any]) -> web.Response:
    """Return a JSON list, yielding to other tasks after every `SLICE_ITEMS` items."""
    parts: list[bytes] = []
    for position, item in enumerate(items):
        parts.append(_encoder.encode(item))
        if position % SLICE_ITEMS == SLICE_ITEMS - 1:
            await asyncio.sleep(0)
    return web.Response(body=b"[" + b",".join(parts) + b"]\n", content_type=JSON_TYPE)
