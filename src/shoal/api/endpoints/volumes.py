"""`/volumes`: named volumes of this node."""

from __future__ import annotations

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.endpoints import swarm_volumes
from shoal.api.filters import Filters, matches_labels, parse_boolean, parse_filters, passes_labels, pattern_filter
from shoal.api.kept_for_swarm import kept_volumes
from shoal.api.requests import flag, read_body
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, api_version
from shoal.api.views.volume import volume_view
from shoal.core.containers.volume import ANONYMOUS
from shoal.engine.protocol import Volumes
from shoal.errors import NotFound, Unimplemented
from shoal.model.base import replace
from shoal.model.containers.volume import Volume, VolumeRequest
from shoal.model.tokens import ADMIN

FILTERS = frozenset({"name", "driver", "label", "dangling"})
PRUNE_FILTERS = frozenset({"label", "label!", "all"})
# since this version only anonymous volumes are pruned by default
ANONYMOUS_ONLY_SINCE = (1, 42)


def _volumes(request: web.Request) -> Volumes:
    return request.app[CONTEXT].engine.volumes


async def list_volumes(request: web.Request) -> web.Response:
    filters = parse_filters(request.query.get("filters"), FILTERS)
    volumes = _volumes(request)
    dangling = parse_boolean(filters.get("dangling", ()), "dangling")
    has_name = pattern_filter(filters, "name")
    listed, warnings = await volumes.survey()
    used = volumes.used() | await kept_volumes(request.app[CONTEXT]) if dangling is not None else frozenset()
    found = [
        volume
        for volume in listed
        if has_name(volume.name) and _passes(volume, filters) and dangling in (None, volume.name not in used)
    ]
    views = [volume_view(volume) for volume in found]
    return json_response({"Volumes": views, "Warnings": warnings or None})


def _passes(volume: Volume, filters: Filters) -> bool:
    drivers = filters.get("driver", ())
    has_driver = not drivers or any(volume.driver in (driver, f"{driver}:latest") for driver in drivers)
    return has_driver and matches_labels(volume.labels, filters.get("label", ()))


async def create(request: web.Request) -> web.Response:
    """Create a volume, or return the existing one of that name."""
    body = await read_body(request, VolumeRequest)
    if body.cluster_volume_spec is not None:
        raise Unimplemented(
            "cluster volumes (CSI) are not supported: use a volume plugin, or the local driver with NFS"
        )
    if not body.name:
        body = replace(body, name=request.app[CONTEXT].ids.new_hex(), labels={**body.labels, ANONYMOUS: ""})
    volume = await _volumes(request).create(body)
    return json_response(volume_view(volume), status=201)


async def inspect(request: web.Request) -> web.Response:
    volume = await _volumes(request).get(request.match_info["name"])
    return json_response(volume_view(volume))


async def remove(request: web.Request) -> web.Response:
    """Remove a volume; with `force` a missing one is not an error."""
    try:
        await _volumes(request).remove(request.match_info["name"], flag(request, "force"))
    except NotFound:
        if not flag(request, "force"):
            raise
    return empty_response(204)


async def update(_request: web.Request) -> web.Response:
    """Reject the request: only cluster volumes can be updated."""
    raise Unimplemented("cluster volumes (CSI) are not supported, and local volumes cannot be updated")


async def prune(request: web.Request) -> web.Response:
    """Remove unused volumes; since API 1.42 only anonymous ones unless `all` is set."""
    filters = parse_filters(request.query.get("filters"), PRUNE_FILTERS)
    takes_named = parse_boolean(filters.get("all", ()), "all") or api_version(request) < ANONYMOUS_ONLY_SINCE
    # the answer says nothing about a volume that arrives after the question
    present = {volume.name: volume for volume in _volumes(request).local()}
    kept = await kept_volumes(request.app[CONTEXT])

    def is_wanted(volume: Volume) -> bool:
        return (
            (takes_named or ANONYMOUS in volume.labels)
            and present.get(volume.name) == volume
            and volume.name not in kept
            and passes_labels(volume.labels, filters)
        )

    removed, freed_bytes = await _volumes(request).prune(is_wanted)
    return json_response({"VolumesDeleted": list(removed), "SpaceReclaimed": freed_bytes})


ROUTES = (
    Route("GET", "/volumes", list_volumes, ADMIN),
    Route("POST", "/volumes/create", create, ADMIN),
    Route("POST", "/volumes/prune", prune, ADMIN),
    Route("GET", "/volumes/{name}", inspect, ADMIN),
    Route("PUT", "/volumes/{name}", update, ADMIN),
    Route("DELETE", "/volumes/{name}", remove, ADMIN),
    *swarm_volumes.ROUTES,
)
