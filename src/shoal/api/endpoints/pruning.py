"""`/shoal/images/prune`: prunes images on all nodes. Not in Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.requests import flag, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route, Scope
from shoal.model.tokens import ADMIN


async def prune_images(request: web.Request) -> web.Response:
    """Remove on all nodes the images that were pulled for tasks and that no revision needs."""
    results = await require_manager(request).leader.images.prune(flag(request, "dryRun"))
    return json_response(
        [
            {
                "NodeID": node.id,
                "Hostname": node.description.hostname,
                "Images": done.names,
                "SpaceReclaimed": done.freed_bytes,
                "Hindrance": done.hindrance,
            }
            for node, done in results
        ]
    )


ROUTES = (Route("POST", "/shoal/images/prune", prune_images, ADMIN, Scope.LEADER),)
