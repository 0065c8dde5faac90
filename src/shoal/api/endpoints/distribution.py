"""`/distribution/{name}/json`: a registry's manifest of an image, which clients use to pin a service's image.

`/shoal/distribution/{name}/sources` tells apart the places that have an image of that name. Not in Docker's API.
"""

from __future__ import annotations

from contextlib import suppress

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import flag, registry_auth, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route
from shoal.api.views.image import distribution_view
from shoal.core.images.tags import find_images
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.errors import NotFound, ShoalError
from shoal.language.image_reference import parse_reference
from shoal.model.tokens import DEPLOY


async def inspect(request: web.Request) -> web.Response:
    """Return an image's digest and platforms."""
    name = request.match_info["name"]
    parse_reference(name)
    manifest = await request.app[CONTEXT].inspect_remote(name, registry_auth(request))
    return json_response(distribution_view(manifest))


async def sources(request: web.Request) -> web.Response:
    """Return where the swarm has an image from, and with `registry`, which one its registry has."""
    name, context = request.match_info["name"], request.app[CONTEXT]
    reference, images = parse_reference(name).with_default_tag(), context.engine.images
    shared = find_images(require_manager(request).store.view, name)
    is_built, pulled_digest, registry_digest = any(image.is_of_deployment for image in shared), "", ""
    with suppress(NotFound):
        record = images.get(name)
        # a build that has been pushed is no longer one of the swarm's own images
        is_built = is_built or reference.canonical in record.deployment_tags
        digests = dict(named.split("@") for named in record.digests)
        pulled_digest = "" if shared else digests.get(reference.name, "")
    if flag(request, "registry"):
        with suppress(ShoalError):
            registry_digest = (await images.inspect_remote(name, decode_credentials(registry_auth(request)))).digest
    digest_at_build = next((image.inputs.published_digest for image in shared if image.inputs is not None), None)
    found = {"Built": is_built, "Loaded": bool(shared) and not is_built, "DigestAtBuild": digest_at_build}
    return json_response({**found, "PulledDigest": pulled_digest, "RegistryDigest": registry_digest})


ROUTES = (
    Route("GET", "/distribution/{name:.+}/json", inspect, DEPLOY),
    Route("GET", "/shoal/distribution/{name:.+}/sources", sources, DEPLOY),
)
