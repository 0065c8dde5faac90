"""`/images/search`: repositories in Docker Hub or another registry."""

from __future__ import annotations

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.filters import parse_boolean, parse_filters
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.core.images.search import checked_limit, search_target, shown_results
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.errors import InvalidArgument
from shoal.model.tokens import ADMIN

FILTERS = frozenset({"is-automated", "is-official", "stars"})


async def search(request: web.Request) -> web.Response:
    """Search a registry for repositories."""
    filters = parse_filters(request.query.get("filters"), FILTERS)
    limit = checked_limit(request.query.get("limit") or "0")
    registry, words = search_target(request.query.get("term", ""))
    stars = filters.get("stars", ())
    for text in stars:
        if not (text.isascii() and text.isdigit()):
            raise InvalidArgument(f"invalid filter 'stars={text}': use a number")
    is_official = parse_boolean(filters.get("is-official", ()), "is-official")
    if parse_boolean(filters.get("is-automated", ()), "is-automated"):
        return json_response([])
    credentials = decode_credentials(request.headers.get("X-Registry-Auth", ""))
    found = await request.app[CONTEXT].engine.images.search(registry, words, limit, credentials)
    return json_response(shown_results(found, is_official, max(map(int, stars), default=0)))


ROUTES = (Route("GET", "/images/search", search, ADMIN),)
