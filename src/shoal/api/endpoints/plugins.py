"""`/plugins`: the plugins that are installed on this node."""

from __future__ import annotations

from collections.abc import AsyncIterator

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.filters import parse_boolean, parse_filters
from shoal.api.progress import stream_progress
from shoal.api.requests import flag, read_body
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route
from shoal.api.views.image import progress_view
from shoal.api.views.plugin import plugin_view
from shoal.core.containers.plugins import kinds_of, plugin_name
from shoal.engine.images.registry.credentials import decode_credentials
from shoal.engine.plugins.node_plugins import NodePlugins
from shoal.engine.protocol import RegistryCredentials
from shoal.lib.json_types import Json
from shoal.model.containers.plugin import Privilege
from shoal.model.tokens import ADMIN

FILTERS = frozenset({"capability", "enabled"})


def _plugins(request: web.Request) -> NodePlugins:
    return request.app[CONTEXT].plugins


def _credentials(request: web.Request) -> RegistryCredentials | None:
    return decode_credentials(request.headers.get("X-Registry-Auth", ""))


async def list_plugins(request: web.Request) -> web.Response:
    """List the installed plugins."""
    filters = parse_filters(request.query.get("filters"), FILTERS)
    is_enabled = parse_boolean(filters.get("enabled", ()), "enabled")
    kinds = {kind.lower() for kind in filters.get("capability", ())}
    found = (plugin for plugin in _plugins(request).store.list() if is_enabled in (None, plugin.is_enabled))
    return json_response([plugin_view(plugin) for plugin in found if not kinds or kinds & kinds_of(plugin.config)])


async def inspect(request: web.Request) -> web.Response:
    return json_response(plugin_view(_plugins(request).store.get(request.match_info["name"])))


async def privileges(request: web.Request) -> web.Response:
    """Return what a plugin in a registry asks for."""
    remote = request.query.get("remote", "")
    return json_response(await _plugins(request).store.privileges(remote, _credentials(request)))


async def pull(request: web.Request) -> web.StreamResponse:
    """Install a plugin, or upgrade the one in the path; streams progress. The body has the granted privileges."""
    granted = await read_body(request, tuple[Privilege, ...])
    store, remote, old = _plugins(request).store, request.query.get("remote", ""), request.match_info.get("name")
    name = store.get(old).name if old else plugin_name(request.query.get("name") or remote)
    steps = store.pull(name, remote, granted, _credentials(request), is_upgrade=bool(old))
    return await stream_progress(request, (progress_view(step) async for step in steps), {"Docker-Plugin-Name": name})


async def push(request: web.Request) -> web.StreamResponse:
    """Push a plugin to its registry; streams progress."""
    store, name = _plugins(request).store, request.match_info["name"]

    async def steps() -> AsyncIterator[Json]:
        async for step in store.push(name, _credentials(request)):
            yield progress_view(step)
        yield {"aux": {"Digest": store.get(name).manifest}}

    return await stream_progress(request, steps())


async def create(request: web.Request) -> web.Response:
    """Install a plugin from the archive in the body."""
    await _plugins(request).store.create(request.query.get("name", ""), request.content.iter_any())
    return empty_response(204)


async def configure(request: web.Request) -> web.Response:
    """Change the settings of a disabled plugin."""
    settings = await read_body(request, tuple[str, ...])
    await _plugins(request).store.configure(request.match_info["name"], settings)
    return empty_response(204)


async def enable(request: web.Request) -> web.Response:
    """Start a plugin."""
    await _plugins(request).enable(request.match_info["name"])
    return empty_response(200)


async def disable(request: web.Request) -> web.Response:
    """Stop a plugin."""
    await _plugins(request).disable(request.match_info["name"], flag(request, "force"))
    return empty_response(200)


async def remove(request: web.Request) -> web.Response:
    return json_response(
        plugin_view(await _plugins(request).remove(request.match_info["name"], flag(request, "force")))
    )


ROUTES = (
    Route("GET", "/plugins", list_plugins, ADMIN),
    Route("GET", "/plugins/privileges", privileges, ADMIN),
    Route("POST", "/plugins/pull", pull, ADMIN),
    Route("POST", "/plugins/create", create, ADMIN),
    Route("GET", "/plugins/{name:.+}/json", inspect, ADMIN),
    Route("POST", "/plugins/{name:.+}/enable", enable, ADMIN),
    Route("POST", "/plugins/{name:.+}/disable", disable, ADMIN),
    Route("POST", "/plugins/{name:.+}/upgrade", pull, ADMIN),
    Route("POST", "/plugins/{name:.+}/push", push, ADMIN),
    Route("POST", "/plugins/{name:.+}/set", configure, ADMIN),
    Route("DELETE", "/plugins/{name:.+}", remove, ADMIN),
)
