"""The volumes of the swarm: `/shoal/volumes`, their moves and their backups. Extensions of Docker's API.

The leader answers all, since it has the nodes' streams and the progress. Handlers import what only they need.
"""

from __future__ import annotations

from contextlib import aclosing
from urllib.parse import unquote

from aiohttp import web

from shoal.api.requests import WARNING_HEADER, actor_of, flag, read_body, read_view, require_manager
from shoal.api.responses import empty_response, encode, json_response
from shoal.api.routing import Route, Scope
from shoal.api.streams import MULTIPLEXED, frame, run_until_gone
from shoal.core.data.backups.origins import saving_id
from shoal.core.tasks.reachability import is_down
from shoal.errors import Conflict, InvalidArgument, NotFound, ShoalError
from shoal.manager.lookup import find_node
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import BACKUPS, LIVE, PAUSE, STOP
from shoal.model.tokens import ADMIN, DEPLOY
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.requests import (
    AcceptRequest,
    ImportRequest,
    MoveRequest,
    RestorePathRequest,
    RestoreVolumeRequest,
)


async def data_work(request: web.Request) -> DataWork:
    await read_view(request)
    return require_manager(request).leader.data_work


def volume_name(request: web.Request) -> str:
    """Return the volume's name, or a folder's path, which is percent-encoded twice to survive proxies."""
    from shoal.core.data.backups.restores import known_spelling

    return known_spelling(require_manager(request).store.view, unquote(request.match_info["name"]))


async def list_volumes(request: web.Request) -> web.Response:
    """Return the named volumes of all nodes; with `all`, everything that services write to and its protection."""
    from shoal.api.views.swarm_volumes import kind_view, listed_data_view, listed_volume_view
    from shoal.core.data.volumes.kinds import VolumeKinds
    from shoal.manager.control.sightings import look_at_data
    from shoal.manager.volumes.requests import survey_volumes

    show = listed_data_view if flag(request, "all") else listed_volume_view
    work = await data_work(request)
    volumes = await survey_volumes(work, flag(request, "all"))
    await look_at_data(work.store, require_manager(request).remote_containers.request, {each.name for each in volumes})
    kinds = VolumeKinds(work.store.view)
    return json_response([show(each) | kind_view(kinds.of(each.name)) for each in volumes])


async def move(request: web.Request) -> web.Response:
    """Begin to move a volume; return the id of the move."""
    from shoal.manager.volumes.requests import begin_move

    body = await read_body(request, MoveRequest)
    if not body.node:
        raise InvalidArgument("Node is missing: name the node that should get the volume")
    return json_response({"ID": (await begin_move(await data_work(request), volume_name(request), body)).id}, 202)


async def restore(request: web.Request) -> web.Response:
    """Begin to restore a volume; return the id of the move that does it, and warnings."""
    from shoal.manager.volumes.requests import begin_restore

    body = await read_body(request, RestoreVolumeRequest)
    move, warnings = await begin_restore(await data_work(request), volume_name(request), body)
    return json_response({"ID": move.id, "Warnings": warnings}, 202)


async def restore_path(request: web.Request) -> web.Response:
    """Put one file or folder of a snapshot back into its volume, and answer when that is done."""
    from shoal.manager.backups.paths import restore_path

    body = await read_body(request, RestorePathRequest)
    return json_response(await restore_path(await data_work(request), volume_name(request), body))


async def remove(request: web.Request) -> web.Response:
    """Remove a volume from a `node`; with `replaced`, only its earlier data, by default from all nodes."""
    from shoal.manager.volumes.removal import remove_replaced, remove_volume

    node = request.query.get("node", "")
    if not node and not flag(request, "replaced"):
        raise InvalidArgument("node is missing: name the node that has the volume")
    await (remove_replaced if flag(request, "replaced") else remove_volume)(
        await data_work(request), volume_name(request), node
    )
    return empty_response(204)


async def begin_import(request: web.Request) -> web.Response:
    """Begin to import volumes; return the id of the move that awaits their archives, and those without a service."""
    from shoal.core.data.backups.imports import services_with
    from shoal.manager.volumes import archives

    body, work = await read_body(request, ImportRequest), await data_work(request)
    begun = await archives.begin_import(work, body)
    unused = [name for name in begun.volumes if not services_with(work.store.view, name)]
    return json_response({"ID": begun.id, "Unused": unused}, 202)


async def upload(request: web.Request) -> web.Response:
    """Take the piece `number` of an import; with `last`, it ends an archive. Unless it is `Taken`, send it again."""
    number, data = request.query.get("number", ""), await request.read()
    if not (number.isdecimal() and len(number) < 20):
        raise InvalidArgument("number: count the pieces of an import from 0")
    found = require_manager(request).leader.data_work.uploads.get(request.match_info["id"])
    if found is None:
        raise Conflict("this import has ended")
    return json_response({"Taken": await found.offer(int(number), data, flag(request, "last"))})


async def export(request: web.Request) -> web.StreamResponse:
    """Stream frames as for logs: a tar archive as standard output, and its progress in JSON as standard error."""
    from shoal.api.views.swarm_volumes import progress_view
    from shoal.manager.volumes import archives

    work, name, consistency = await data_work(request), volume_name(request), request.query.get("consistency", "")
    if consistency not in ("", STOP, PAUSE, LIVE):
        raise InvalidArgument(f'--consistency "{consistency}": use {STOP}, {PAUSE} or {LIVE}')
    as_is = flag(request, "as-is")
    if failover := request.query.get("failover"):
        as_is, (node_id, set_aside_at_ns) = True, archives.data_left_by_failover(work.store.view, name, failover)
    else:
        node_id, set_aside_at_ns = (
            archives.node_to_export(work.store.view, name, request.query.get("node", ""), as_is),
            0,
        )
    if not set_aside_at_ns:
        consistency = archives.consistency_to_export(work.store.view, name, node_id, consistency)
    response = web.StreamResponse(headers={"Content-Type": MULTIPLEXED})
    await response.prepare(request)

    async def send() -> None:
        try:
            async with aclosing(archives.export(work, name, node_id, consistency, as_is, set_aside_at_ns)) as items:
                async for item in items:
                    await response.write(
                        frame("stdout", item)
                        if isinstance(item, bytes)
                        else frame("stderr", encode(progress_view(item)))
                    )
            # an empty frame says that the archive is complete
            await response.write(frame("stdout", b""))
        except ShoalError as error:
            await response.write(frame("systemerr", error.message.encode()))

    await run_until_gone(request, send())
    return response


async def list_stack_volumes(request: web.Request) -> web.Response:
    """Return the volumes that would go with a stack, and those that would stay."""
    from shoal.manager.volumes.stack_removal import find_volumes

    work, containers = await data_work(request), require_manager(request).remote_containers
    return json_response(await find_volumes(work, containers, request.match_info["name"], actor_of(request)))


async def remove_stack_volumes(request: web.Request) -> web.Response:
    """Remove each `volume` of a stack that has no services any more, on all nodes; return what was removed."""
    from shoal.manager.volumes.stack_removal import find_volumes, remove_volumes

    work, stack = await data_work(request), request.match_info["name"]
    found = await find_volumes(work, require_manager(request).remote_containers, stack, actor_of(request))
    chosen = [each for each in found if each.name in request.query.getall("volume", ()) and not each.kept_because]
    await remove_volumes(work, stack, chosen)
    return json_response(chosen)


async def accept(request: web.Request) -> web.Response:
    """Make a copy of a volume the current one, as it is."""
    from shoal.manager.volumes.requests import accept_copy

    body = await read_body(request, AcceptRequest)
    if await accept_copy(
        await data_work(request), volume_name(request), body.node, actor_of(request), flag(request, "rebuilds")
    ):
        return json_response({"AcceptsRebuilds": True})
    return empty_response(204)


async def set_replaceable(request: web.Request) -> web.Response:
    """Accept all later changes of a volume; with DELETE, guard it again."""
    from shoal.manager.volumes import requests

    await requests.set_replaceable(
        await data_work(request), volume_name(request), request.method == "POST", actor_of(request)
    )
    return empty_response(204)


async def cancel(request: web.Request) -> web.Response:
    """End the move, restore, backup or rehearsal of a volume."""
    from shoal.manager.backups.requests import cancel_work

    await cancel_work(await data_work(request), volume_name(request))
    return empty_response(204)


async def inspect_move(request: web.Request) -> web.Response:
    """Return the state of a move."""
    from shoal.api.views.swarm_volumes import move_view

    work, move_id = await data_work(request), request.match_info["id"]
    found = MOVES.get(work.store.view, move_id)
    if found is None:
        raise NotFound(f"move {move_id} not found")
    return json_response(move_view(work.store.view, found, work.progress.get(move_id)))


async def list_moves(request: web.Request) -> web.Response:
    """Return the moves and restores under way, and those of the last day, newest first."""
    from shoal.api.views.swarm_volumes import move_view

    work = await data_work(request)
    moves = sorted(MOVES.all(work.store.view).values(), key=lambda each: -each.started_at_ns)
    return json_response([move_view(work.store.view, each, work.progress.get(each.id)) for each in moves])


async def back_up(request: web.Request) -> web.Response:
    """Begin the backups of a volume, or of `(swarm)`; return their keys, each with its number of results so far."""
    from shoal.manager.backups.requests import begin_backups

    name, is_anew = volume_name(request), flag(request, "newRepository")
    return json_response(await begin_backups(await data_work(request), name, is_anew, actor_of(request)), 202)


async def rehearse(request: web.Request) -> web.Response:
    """Begin to rehearse the restore of a volume; answer like `back_up`."""
    from shoal.manager.backups.requests import begin_rehearsals

    name, node = volume_name(request), request.query.get("node", "")
    return json_response(await begin_rehearsals(await data_work(request), name, node), 202)


async def list_backups(request: web.Request) -> web.Response:
    """Return the state of all that is backed up, by key."""
    from shoal.api.views.swarm_volumes import backup_view

    work = await data_work(request)
    states = BACKUPS.all(work.store.view)
    return json_response({key: backup_view(key, state, work.progress) for key, state in states.items()})


async def list_snapshots(request: web.Request) -> web.Response:
    """Return the snapshots in a repository, oldest first."""
    from shoal.api.views.swarm_volumes import listed_snapshot_view
    from shoal.manager.volumes import requests

    chosen = (request.query.get(name, "") for name in ("volume", "repository", "node"))
    work = await data_work(request)
    swarm_id = saving_id(work.store.view)
    listing = await requests.list_snapshots(work, *chosen)
    response = json_response([listed_snapshot_view(each, swarm_id) for each in listing.snapshots])
    if listing.warning:
        response.headers[WARNING_HEADER] = " ".join(listing.warning.split())
    return response


async def drain(request: web.Request) -> web.Response:
    """Drain a node, and retry the moves of its volumes."""
    from shoal.manager.volumes import requests

    await requests.drain(await data_work(request), request.match_info["id"], actor_of(request))
    return empty_response(204)


async def inspect_drain(request: web.Request) -> web.Response:
    """Return what is left on a drained node, and the moves that empty it."""
    from shoal.api.views.swarm_volumes import move_view
    from shoal.core.data.volumes.moves.outcome import data_left, tasks_left, tasks_waiting

    work = await data_work(request)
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
    Route("POST", "/shoal/volumes/{name}/restore-path", restore_path, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/remove", remove, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/accept", accept, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/replaceable", set_replaceable, ADMIN, Scope.LEADER),
    Route("DELETE", "/shoal/volumes/{name}/replaceable", set_replaceable, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/cancel", cancel, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/backup", back_up, DEPLOY, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/rehearse", rehearse, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/{name}/export", export, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/volumes/import", begin_import, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/moves/{id}/pieces", upload, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/stacks/{name}/volumes", list_stack_volumes, DEPLOY, Scope.LEADER),
    Route("DELETE", "/shoal/stacks/{name}/volumes", remove_stack_volumes, DEPLOY, Scope.LEADER),
    Route("GET", "/shoal/moves", list_moves, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/moves/{id}", inspect_move, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/backups", list_backups, DEPLOY, Scope.LEADER),
    Route("GET", "/shoal/snapshots", list_snapshots, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/nodes/{id}/drain", drain, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/nodes/{id}/drain", inspect_drain, ADMIN, Scope.LEADER),
)
