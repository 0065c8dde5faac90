"""The volumes of the swarm: `/shoal/volumes`, their moves and their backups. Extensions of Docker's API.

The leader answers all, since it has the nodes' streams and the progress. Handlers import what only they need.
"""

from __future__ import annotations

from urllib.parse import unquote

from aiohttp import web

from shoal.api.requests import actor_of, flag, read_body, read_view, require_manager
from shoal.api.responses import empty_response, json_response
from shoal.api.routing import Route, Scope
from shoal.core.backups.origins import saving_id
from shoal.core.tasks.reachability import is_down
from shoal.errors import InvalidArgument, NotFound
from shoal.manager.lookup import find_node
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import BACKUPS
from shoal.model.tokens import ADMIN, DEPLOY
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.requests import AcceptRequest, MoveRequest, RestoreVolumeRequest


async def _work(request: web.Request) -> DataWork:
    await read_view(request)
    return require_manager(request).leader.data_work


def _name(request: web.Request) -> str:
    """Return the volume's name, or a folder's path, which is percent-encoded twice to survive proxies."""
    from shoal.core.backups.restores import known_spelling

    return known_spelling(require_manager(request).store.view, unquote(request.match_info["name"]))


async def list_volumes(request: web.Request) -> web.Response:
    """Return the named volumes of all nodes; with `all`, everything that services write to and its protection."""
    from shoal.api.views.swarm_volumes import listed_data_view, listed_volume_view
    from shoal.manager.volumes.requests import survey_volumes

    show = listed_data_view if flag(request, "all") else listed_volume_view
    return json_response([show(each) for each in await survey_volumes(await _work(request), flag(request, "all"))])


async def move(request: web.Request) -> web.Response:
    """Begin to move a volume; return the id of the move."""
    from shoal.manager.volumes.requests import begin_move

    body = await read_body(request, MoveRequest)
    if not body.node:
        raise InvalidArgument("Node is missing: name the node that should get the volume")
    return json_response({"ID": (await begin_move(await _work(request), _name(request), body)).id}, 202)


async def restore(request: web.Request) -> web.Response:
    """Begin to restore a volume; return the id of the move that does it."""
    from shoal.manager.volumes.requests import begin_restore

    body = await read_body(request, RestoreVolumeRequest)
    return json_response({"ID": (await begin_restore(await _work(request), _name(request), body)).id}, 202)


async def accept(request: web.Request) -> web.Response:
    """Make a copy of a volume the current one, as it is."""
    from shoal.manager.volumes.requests import accept_copy

    body = await read_body(request, AcceptRequest)
    await accept_copy(await _work(request), _name(request), body.node, actor_of(request))
    return empty_response(204)


async def cancel(request: web.Request) -> web.Response:
    """End the move, restore, backup or rehearsal of a volume."""
    from shoal.manager.backups.requests import cancel_work

    await cancel_work(await _work(request), _name(request))
    return empty_response(204)


async def inspect_move(request: web.Request) -> web.Response:
    """Return the state of a move."""
    from shoal.api.views.swarm_volumes import move_view

    work, move_id = await _work(request), request.match_info["id"]
    found = MOVES.get(work.store.view, move_id)
    if found is None:
        raise NotFound(f"move {move_id} not found")
    return json_response(move_view(work.store.view, found, work.progress.get(move_id)))


async def back_up(request: web.Request) -> web.Response:
    """Begin the backups of a volume, or of `(swarm)`; return their keys, each with its number of results so far."""
    from shoal.manager.backups.requests import begin_backups

    name, is_anew = _name(request), flag(request, "newRepository")
    return json_response(await begin_backups(await _work(request), name, is_anew, actor_of(request)), 202)


async def rehearse(request: web.Request) -> web.Response:
    """Begin to rehearse the restore of a volume; answer like `back_up`."""
    from shoal.manager.backups.requests import begin_rehearsals

    name, node = _name(request), request.query.get("node", "")
    return json_response(await begin_rehearsals(await _work(request), name, node), 202)


async def list_backups(request: web.Request) -> web.Response:
    """Return the state of all that is backed up, by key."""
    from shoal.api.views.swarm_volumes import backup_view

    work = await _work(request)
    states = BACKUPS.all(work.store.view)
    return json_response({key: backup_view(key, state, work.progress) for key, state in states.items()})


async def list_snapshots(request: web.Request) -> web.Response:
    """Return the snapshots in a repository, oldest first."""
    from shoal.api.views.swarm_volumes import listed_snapshot_view
    from shoal.manager.volumes import requests

    chosen = (request.query.get(name, "") for name in ("volume", "repository", "node"))
    work = await _work(request)
    swarm_id = saving_id(work.store.view)
    return json_response(
        [listed_snapshot_view(each, swarm_id) for each in await requests.list_snapshots(work, *chosen)]
    )


async def drain(request: web.Request) -> web.Response:
    """Drain a node, and retry the moves of its volumes."""
    from shoal.manager.volumes import requests

    await requests.drain(await _work(request), request.match_info["id"], actor_of(request))
    return empty_response(204)


async def inspect_drain(request: web.Request) -> web.Response:
    """Return what is left on a drained node, and the moves that empty it."""
    from shoal.api.views.swarm_volumes import move_view
    from shoal.core.volumes.moves.outcome import data_left, tasks_left, tasks_waiting

    work = await _work(request)
    view = work.store.view
    node = find_node(view, request.match_info["id"])
    moves = (each for each in MOVES.all(view).values() if each.is_for_drain and each.source_id == node.id)
    return json_response(
        {
            "Availability": str(node.spec.availability),
            "Down": is_down(node),
            "Tasks": tasks_left(view, node),
            "Waiting": tasks_waiting(view, node),
            "Movable": data_left(view, node),
            "Volumes": list(node.volumes or ()),
            "Moves": [move_view(view, each, work.progress.get(each.id)) for each in moves],
        }
    )


ROUTES = (
    Route("GET", "/shoal/volumes", list_volumes, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/move", move, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/restore", restore, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/accept", accept, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/cancel", cancel, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/backup", back_up, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/rehearse", rehearse, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/moves/{id}", inspect_move, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/backups", list_backups, DEPLOY, Scope.LEADER),
    Route("GET", "/shoal/snapshots", list_snapshots, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/nodes/{id}/drain", drain, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/nodes/{id}/drain", inspect_drain, ADMIN, Scope.LEADER),
)
