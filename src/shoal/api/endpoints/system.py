"""`/_ping`, `/version`, `/info`, `/auth`, `/system/df`."""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from pathlib import Path
from urllib.parse import urlsplit

from aiohttp import web

import shoal
from shoal.api.context import CONTEXT, ApiContext, ManagerView
from shoal.api.kept_for_swarm import kept_images, kept_volumes
from shoal.api.requests import flag, read_body
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, api_version
from shoal.api.streams import EVENT_LISTENERS
from shoal.api.views.build_cache import cache_view
from shoal.api.views.cluster import cluster_view
from shoal.api.views.disk_usage import usage_by_kind
from shoal.api.views.image import image_summary_view
from shoal.api.views.info import info_of_version, info_view, version_view
from shoal.api.views.volume import volume_usage_view
from shoal.core.pruning.protected import image_spaces
from shoal.engine.pool_places import PoolPlaces
from shoal.engine.protocol import RegistryCredentials
from shoal.engine.runtime.cdi import device_names
from shoal.errors import InvalidArgument
from shoal.language.image_reference import DEFAULT_REGISTRY
from shoal.lib.json_types import Json
from shoal.lib.threads import in_own_thread
from shoal.model.base import replace
from shoal.model.containers.container import RunStatus
from shoal.model.containers.requests import LoginRequest
from shoal.model.objects import Node
from shoal.model.states import LocalNodeState, Role
from shoal.model.tokens import ADMIN, DEPLOY, VIEW

USAGE_BY_KIND_SINCE = (1, 52)
DISK_KINDS = frozenset({"image", "container", "volume", "build-cache"})
TWO_MANAGERS = (
    "WARNING: Running Swarm in a two-manager configuration. This configuration provides no fault tolerance, and "
    "poses a high risk to lose control over the cluster. Refer to https://docs.docker.com/engine/swarm/admin_guide/ "
    "to configure the Swarm for fault-tolerance."
)


async def ping(request: web.Request) -> web.Response:
    """Return `OK`, with the node's swarm state in a header."""
    context = request.app[CONTEXT]
    headers = {
        "Builder-Version": "1",
        "Cache-Control": "no-cache, no-store, must-revalidate",
        "Pragma": "no-cache",
        "Swarm": _swarm_header(context),
    }
    if (manager := context.manager()) is not None and not manager.has_quorum:
        # a client that knows several managers prefers another one
        headers["X-Shoal-Leaderless"] = "true"
    body = b"" if request.method == "HEAD" else b"OK"
    return web.Response(body=body, headers=headers, content_type="text/plain", charset="utf-8")


def _swarm_header(context: ApiContext) -> str:
    state = context.swarm.local_state()
    if state != LocalNodeState.ACTIVE:
        return str(state)
    return "active/manager" if context.manager() is not None else "active/worker"


async def version(request: web.Request) -> web.Response:
    """Return the daemon's version and those of its components."""
    context = request.app[CONTEXT]
    return json_response(version_view(context.version, shoal.__version__, context.report.host()))


async def info(request: web.Request) -> web.Response:
    """Return the data for `docker info`; works without a leader."""
    context = request.app[CONTEXT]
    counts = _counts(context)
    swarm = _swarm_section(context)
    description = context.report.describe_node()
    host = context.report.host()
    view: Json = info_view(host, description, context.version, counts, swarm, context.clock.now_ns())
    if devices := await asyncio.to_thread(device_names, host.cdi_directories):
        view["DiscoveredDevices"] = [{"Source": "cdi", "ID": name} for name in devices]
    view["NEventsListener"] = len(request.app[EVENT_LISTENERS])
    view["NGoroutines"] = len(asyncio.all_tasks())
    return json_response(info_of_version(view, api_version(request)))


def _counts(context: ApiContext) -> Json:
    containers = context.engine.list()
    running = sum(1 for container in containers if container.state.status == RunStatus.RUNNING)
    paused = sum(1 for container in containers if container.state.paused)
    return {
        "Containers": len(containers),
        "ContainersRunning": running - paused,
        "ContainersPaused": paused,
        "ContainersStopped": len(containers) - running,
        "Images": len(context.engine.images.list()),
    }


def _swarm_section(context: ApiContext) -> Json:
    host = context.report.host()
    manager = context.manager()
    managers = [{"NodeID": node_id, "Addr": address} for node_id, address in host.remote_managers]
    section: Json = {
        "NodeID": context.node_id,
        "NodeAddr": host.node_address,
        "LocalNodeState": str(context.swarm.local_state()),
        "ControlAvailable": manager is not None,
        "Error": context.swarm.local_error(),
        "RemoteManagers": managers or None,
    }
    if manager is not None:
        _add_cluster(section, manager)
    return section


def _add_cluster(section: Json, manager: ManagerView) -> None:
    view = manager.store.view
    cluster = view.cluster()
    if cluster is None:
        return
    nodes = view.all(Node)
    manager_count = sum(1 for node in nodes if node.spec.role == Role.MANAGER)
    section["Nodes"] = len(nodes)
    section["Managers"] = manager_count
    section["Cluster"] = cluster_view(cluster)
    if manager_count == 2:
        section["Warnings"] = [TWO_MANAGERS]


async def disk_usage(request: web.Request) -> web.Response:
    """Return the disk space used by images, containers, volumes and the build cache, or by the kinds in `type`."""
    # not for every ping
    from shoal.api.endpoints.containers import container_summaries

    context = request.app[CONTEXT]
    kinds = set(request.query.getall("type", [])) or DISK_KINDS
    if unknown := sorted(kinds - DISK_KINDS):
        raise InvalidArgument(f"unknown object type: {unknown[0]}: must be one of {', '.join(sorted(DISK_KINDS))}")
    view: Json = {}
    layers_bytes = 0
    if "image" in kinds:
        layers_bytes, images = await _image_usage(context)
        view |= {"LayersSize": layers_bytes, "Images": images}
    if "container" in kinds:
        view["Containers"] = await container_summaries(context, context.engine.list(), with_sizes=True, with_logs=True)
    if "volume" in kinds:
        measured, kept = await context.engine.volumes.usage(), await kept_volumes(context)
        view["Volumes"] = [
            volume_usage_view(replace(usage, containers=usage.containers or int(usage.volume.name in kept)))
            for usage in measured
        ]
        if (pool := PoolPlaces(Path(context.report.host().data_root))).is_mounted:
            view["Pool"] = await _pool_usage(pool)
    if "build-cache" in kinds:
        view["BuildCache"] = [cache_view(record) for record in await context.builder.cache()]
    if api_version(request) < USAGE_BY_KIND_SINCE:
        return json_response(view)
    verbose = flag(request, "verbose")
    by_kind = usage_by_kind(view, layers_bytes, verbose)
    return json_response(view | by_kind)


async def _pool_usage(pool: PoolPlaces) -> Json:
    from shoal.engine.volumes.pool.usage import measure_pool

    usage = await in_own_thread(measure_pool, pool)
    return {
        "Size": usage.size_bytes,
        "Unused": usage.unused_bytes,
        "Data": {"Count": usage.data_count, "Size": usage.data_bytes},
        "Snapshots": {"Count": usage.snapshot_count, "Size": usage.snapshot_bytes},
        "Copies": {"Count": usage.copy_count, "Size": usage.copy_bytes},
    }


async def _image_usage(context: ApiContext) -> tuple[int, list[Json]]:
    """Return the space of all images, and their entries. One that is kept for a service counts as used once."""
    parts = await context.engine.images.parts()
    used = Counter(container.image_id for container in context.engine.list()) | Counter(await kept_images(context))
    spaces = image_spaces(parts, used)
    views = [
        image_summary_view(replace(image, size_bytes=space.size_bytes), used[image.id], space.shared_bytes)
        for image in context.engine.images.list()
        # others have arrived since
        if (space := spaces.get(image.id)) is not None
    ]
    return sum(parts.sizes_bytes.values()), views


_REGISTRY = re.compile(r"(?:[A-Za-z0-9][A-Za-z0-9._-]*|\[[0-9A-Fa-f:.]+\])(?::\d{1,5})?")


async def check_login(request: web.Request) -> web.Response:
    """Check credentials with a registry, for `docker login`."""
    body = await read_body(request, LoginRequest)
    registry = urlsplit(body.server_address).netloc or body.server_address.partition("/")[0]
    if registry in ("", "index.docker.io"):
        registry = DEFAULT_REGISTRY
    if not _REGISTRY.fullmatch(registry):
        raise InvalidArgument(f"serveraddress: {registry!r} is not a registry: use HOST or HOST:PORT")
    has_token = bool(body.identity_token or body.registry_token)
    if not (body.username or has_token) or "\0" in body.username:
        raise InvalidArgument("username: give the name of a registry user")
    if not (body.password or has_token):
        raise InvalidArgument("password: give the user's password or an access token")
    credentials = RegistryCredentials(
        username=body.username,
        password=body.password,
        identity_token=body.identity_token,
        registry_token=body.registry_token,
    )
    await request.app[CONTEXT].engine.images.check_login(registry, credentials)
    return json_response({"Status": "Login Succeeded", "IdentityToken": ""})


async def allow_any(_request: web.Request) -> web.Response:
    """Answer requests for the methods of a route, which browsers send first."""
    return empty_response(200)


ROUTES = (
    Route("OPTIONS", "/{path:.*}", allow_any, ADMIN),
    Route("GET", "/_ping", ping, VIEW),
    Route("HEAD", "/_ping", ping, VIEW),
    Route("GET", "/version", version, VIEW),
    Route("GET", "/info", info, VIEW),
    Route("GET", "/system/df", disk_usage, ADMIN),
    Route("POST", "/auth", check_login, DEPLOY),
)
