"""`/distribution/{name}/json`: a registry's manifest of an image, which clients use to pin a service's image.

`/shoal/distribution/…` asks that for many images, and tells apart the places that have them. Not in Docker's API.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TypeVar

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import HIDES_IMAGE, read_body, registry_auth, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.api.views.image import distribution_view
from shoal.core.images.tags import find_images
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.errors import NotFound, ShoalError
from shoal.language.image_reference import parse_reference
from shoal.lib.json_types import Json
from shoal.lib.supervise import gather
from shoal.model.base import replace
from shoal.model.containers.image_lookups import ImageLookups, ImageSources
from shoal.model.tokens import DEPLOY

T = TypeVar("T")
MAX_LOOKUPS_AT_ONCE = 16


async def inspect(request: web.Request) -> web.Response:
    """Return an image's digest and platforms."""
    name = request.match_info["name"]
    parse_reference(name)
    manifest = await request.app[CONTEXT].inspect_remote(name, registry_auth(request))
    return json_response(distribution_view(manifest))


async def manifests(request: web.Request) -> web.Response:
    """Return, for each name, what `inspect` would: the `Manifest`, or an `Error` with its `Status`."""

    async def look_up(name: str, auth: str) -> Json:
        try:
            _check_visible(request, name)
            return {"Manifest": distribution_view(await request.app[CONTEXT].inspect_remote(name, auth))}
        except ShoalError as error:
            return {"Error": error.message, "Status": error.status}

    return json_response(await _for_each_name(await read_body(request, ImageLookups), look_up))


async def sources(request: web.Request) -> web.Response:
    """Return where the swarm has each image from."""
    lookups = await read_body(request, ImageLookups)

    async def look_up(name: str, auth: str) -> ImageSources:
        try:
            _check_visible(request, name)
        except ShoalError:
            return ImageSources()
        found = _sources_in_swarm(request, name)
        if lookups.asks_registry:
            with suppress(ShoalError):
                manifest = await request.app[CONTEXT].engine.images.inspect_remote(name, decode_credentials(auth))
                return replace(found, registry_digest=manifest.digest)
        return found

    return json_response(await _for_each_name(lookups, look_up))


async def _for_each_name(lookups: ImageLookups, look_up: Callable[[str, str], Awaitable[T]]) -> dict[str, T]:
    turns = asyncio.Semaphore(MAX_LOOKUPS_AT_ONCE)

    async def in_turn(name: str) -> T:
        async with turns:
            return await look_up(name, lookups.registry_auths.get(name, ""))

    return dict(zip(lookups.names, await gather(*map(in_turn, lookups.names)), strict=True))


def _check_visible(request: web.Request, name: str) -> None:
    """Raises InvalidArgument, or NotFound for an image of which a token must learn nothing."""
    parse_reference(name)
    hides_image = request.get(HIDES_IMAGE)
    if hides_image is not None and hides_image(name):
        raise NotFound(f"No such image: {name}")


def _sources_in_swarm(request: web.Request, name: str) -> ImageSources:
    reference = parse_reference(name).with_default_tag()
    shared = find_images(require_manager(request).store.view, name)
    is_built, found = any(image.is_of_deployment for image in shared), ImageSources()
    with suppress(NotFound):
        record = request.app[CONTEXT].engine.images.get(name)
        # a build that has been pushed is no longer one of the swarm's own images
        is_built = is_built or reference.canonical in record.deployment_tags
        digests = dict(named.split("@") for named in record.digests)
        pulled_digest = "" if shared else digests.get(reference.name, "")
        found = ImageSources(pulled_digest=pulled_digest, exposed_ports=record.exposed_ports)
    digest_at_build = next((image.inputs.published_digest for image in shared if image.inputs is not None), None)
    return replace(found, built=is_built, loaded=bool(shared) and not is_built, digest_at_build=digest_at_build)


ROUTES = (
    Route("GET", "/distribution/{name:.+}/json", inspect, DEPLOY),
    Route("POST", "/shoal/distribution/manifests", manifests, DEPLOY),
    Route("POST", "/shoal/distribution/sources", sources, DEPLOY),
)
