"""`/swarm`: creating, inspecting, updating, joining, leaving, unlocking, backup and restore."""

from __future__ import annotations

import base64

from aiohttp import web

from shoal.api.context import CONTEXT
from shoal.api.requests import (
    actor_of,
    flag,
    read_body,
    read_view,
    require_manager,
    version_number,
)
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.api.views.cluster import swarm_view
from shoal.core.validation.node import parse_availability
from shoal.core.validation.swarm import prepare_cluster, with_given_settings
from shoal.errors import InvalidArgument, Unauthenticated
from shoal.language.golang_json import decode_body
from shoal.manager.control.requests import Rotation
from shoal.manager.lookup import require_cluster
from shoal.model.actions import HIGHEST_LEVEL
from shoal.model.requests import (
    AddressesRequest,
    BackupRequest,
    JoinRequest,
    ListenRequest,
    RestoreRequest,
    UnlockRequest,
)
from shoal.model.specs import ClusterSpec, InitRequest
from shoal.model.tokens import ADMIN

RESTORE_HEADER = "X-Shoal-Restore"
MAX_BACKUP_BYTES = 1 << 30
MAX_SUBNET_SIZE = 29
DATA_PATH_PORTS = range(1024, 49152)


async def init(request: web.Request) -> web.Response:
    """Create a swarm and return the node id as a bare JSON string."""
    body = await read_body(request, InitRequest)
    prepare_cluster(body.spec)
    if body.availability:
        parse_availability(body.availability)
    if body.data_path_port and body.data_path_port not in DATA_PATH_PORTS:
        raise InvalidArgument(f"Datapath port number is not in valid range (1024-49151) : {body.data_path_port}")
    if body.subnet_size > MAX_SUBNET_SIZE:
        raise InvalidArgument(f"subnet size is out of range: {body.subnet_size}")
    node_id = await request.app[CONTEXT].swarm.init_swarm(body)
    if body.force_new_cluster:
        cluster = require_cluster(await read_view(request))
        if (spec := with_given_settings(cluster.spec, body)) != cluster.spec:
            await require_manager(request).control.update_cluster(cluster.meta.version, spec, actor=actor_of(request))
    return json_response(node_id)


async def inspect(request: web.Request) -> web.Response:
    """Return the swarm and its join tokens."""
    view = await read_view(request)
    return json_response(swarm_view(require_cluster(view)))


async def update(request: web.Request) -> web.Response:
    """Replace the swarm's spec; rotate join tokens or keys."""
    spec = await read_body(request, ClusterSpec)
    version = version_number(request, "swarm")
    rotation = Rotation(
        worker_token=flag(request, "rotateWorkerToken"),
        manager_token=flag(request, "rotateManagerToken"),
        unlock_key=flag(request, "rotateManagerUnlockKey"),
        # not part of Docker's API
        network_keys=flag(request, "rotateNetworkKeys"),
    )
    await require_manager(request).control.update_cluster(version, spec, rotation, actor_of(request))
    return empty_response()


async def join(request: web.Request) -> web.Response:
    body = await read_body(request, JoinRequest)
    await request.app[CONTEXT].swarm.join_swarm(body)
    return empty_response()


async def leave(request: web.Request) -> web.Response:
    await request.app[CONTEXT].swarm.leave_swarm(flag(request, "force"))
    return empty_response()


async def unlock_key(request: web.Request) -> web.Response:
    """Return the unlock key, empty without autolock."""
    view = await read_view(request)
    # this manager must already accept the key it returns, or it couldn't be unlocked after a restart
    await request.app[CONTEXT].swarm.wait_for_unlock_key()
    return json_response({"UnlockKey": require_cluster(view).unlock_key})


async def unlock(request: web.Request) -> web.Response:
    """Unlock this manager."""
    body = await read_body(request, UnlockRequest)
    if not body.unlock_key:
        raise Unauthenticated("unlock key is required")
    await request.app[CONTEXT].swarm.unlock_swarm(body.unlock_key)
    return empty_response()


async def back_up(request: web.Request) -> web.StreamResponse:
    """Send an encrypted backup of the swarm. Not part of Docker's API."""
    body = await read_body(request, BackupRequest)
    require_manager(request)
    pieces = await request.app[CONTEXT].swarm.back_up_swarm(body.passphrase)
    response = web.StreamResponse(headers={"Content-Type": "application/octet-stream"})
    await response.prepare(request)
    async for piece in pieces:
        await response.write(piece)
    await response.write_eof()
    return response


async def restore(request: web.Request) -> web.Response:
    """Create a swarm from a backup; return the node id as a bare JSON string."""
    try:
        options = base64.b64decode(request.headers.get(RESTORE_HEADER, ""), validate=True)
    except ValueError:
        raise InvalidArgument(f"{RESTORE_HEADER}: the header must contain base64-encoded JSON") from None
    request_body = decode_body(options, RestoreRequest)
    content = bytearray()
    async for piece in request.content.iter_any():
        content += piece
        if len(content) > MAX_BACKUP_BYTES:
            raise InvalidArgument(f"the backup is larger than {MAX_BACKUP_BYTES} bytes")
    return json_response(await request.app[CONTEXT].swarm.restore_swarm(request_body, bytes(content)))


async def listen(request: web.Request) -> web.Response:
    """Move this manager to another port. Not part of Docker's API."""
    body = await read_body(request, ListenRequest)
    require_manager(request)
    await request.app[CONTEXT].swarm.move_port(body.port)
    return empty_response()


async def show_session(request: web.Request) -> web.Response:
    """Say whether this node is connected to the leader. Not part of Docker's API."""
    return json_response({"Connected": request.app[CONTEXT].swarm.has_session()})


async def show_levels(request: web.Request) -> web.Response:
    """Return the feature level that this daemon knows, and on a manager what the swarm's state needs."""
    view = await read_view(request) if request.app[CONTEXT].manager() is not None else None
    cluster = view.cluster() if view is not None else None
    return json_response({"Known": HIGHEST_LEVEL, "Stored": cluster.feature_level if cluster else 0})


async def set_addresses(request: web.Request) -> web.Response:
    """Tell this node its own new address and those of the managers. Needs no leader."""
    await request.app[CONTEXT].swarm.set_addresses(await read_body(request, AddressesRequest))
    return empty_response()


ROUTES = (
    Route("GET", "/shoal/swarm/levels", show_levels, ADMIN),
    Route("POST", "/shoal/swarm/addresses", set_addresses, ADMIN),
    Route("GET", "/shoal/swarm/session", show_session, ADMIN),
    Route("POST", "/shoal/swarm/listen", listen, ADMIN),
    Route("POST", "/shoal/swarm/backup", back_up, ADMIN),
    Route("POST", "/shoal/swarm/restore", restore, ADMIN),
    Route("POST", "/swarm/init", init, ADMIN),
    Route("GET", "/swarm", inspect, ADMIN),
    Route("POST", "/swarm/update", update, ADMIN, Scope.LEADER),
    Route("POST", "/swarm/join", join, ADMIN),
    Route("POST", "/swarm/leave", leave, ADMIN),
    Route("GET", "/swarm/unlockkey", unlock_key, ADMIN),
    Route("POST", "/swarm/unlock", unlock, ADMIN),
)
