"""`/distribution/{name}/json`: a registry's manifest of an image, which clients use to pin a service's image."""

from __future__ import annotations

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import registry_auth
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.api.views.image import distribution_view
from shoal.language.image_reference import parse_reference
from shoal.model.tokens import DEPLOY


async def inspect(request: web.Request) -> web.Response:
    """Return an image's digest and platforms."""
    name = request.match_info["name"]
    parse_reference(name)
    manifest = await request.app[CONTEXT].inspect_remote(name, registry_auth(request))
    return json_response(distribution_view(manifest))


ROUTES = (Route("GET", "/distribution/{name:.+}/json", inspect, DEPLOY),)
