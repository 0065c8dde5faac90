"""The dry runs of commands about nodes and volumes. Each answers with `Lines`, or with the command's own refusal."""

from __future__ import annotations

from collections.abc import Iterable

from aiohttp import web

from shoal.api.endpoints.swarm_volumes import data_work, volume_name
from shoal.api.requests import flag, read_object, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route, Scope
from shoal.core.data.volumes.moves.groups import holders
from shoal.core.data.volumes.moves.requests import new_move, source_of
from shoal.core.dry_runs import nodes, volumes
from shoal.manager.backups.requests import subjects_to_save
from shoal.manager.lookup import find_node
from shoal.manager.volumes.requests import prepare_restore, survey_volumes
from shoal.model.objects import node_name
from shoal.model.tokens import ADMIN
from shoal.model.volumes.requests import RestoreVolumeRequest


def _lines(lines: Iterable[str]) -> web.Response:
    return json_response({"Lines": list(lines)})


async def drain(request: web.Request) -> web.Response:
    view, node = await read_object(request, find_node)
    now_ns = require_manager(request).store.clock.now_ns()
    return _lines(await view.examine(lambda copy: nodes.drain_lines(copy, node, now_ns)))


async def demote(request: web.Request) -> web.Response:
    return _lines(nodes.demotion_lines(*await read_object(request, find_node)))


async def remove(request: web.Request) -> web.Response:
    view, node = await read_object(request, find_node)
    return _lines(nodes.removal_lines(view, node, is_forced=flag(request, "force")))


async def move(request: web.Request) -> web.Response:
    work, name, chosen = await data_work(request), volume_name(request), request.query.get("source")
    view = work.store.view
    source = source_of(view, name, find_node(view, chosen) if chosen else None)
    planned = new_move(view, "", name, source, find_node(view, request.query.get("node", "")), work.clock.now_ns())
    current = (each for each in await survey_volumes(work, with_all_data=True) if not each.is_outdated)
    sizes = [each.size_bytes for each in current if each.node_id == source.id and each.name in planned.volumes]
    known = [size for size in sizes if size is not None]
    return _lines(volumes.move_lines(view, planned, sum(known) if sizes and known == sizes else None))


async def restore(request: web.Request) -> web.Response:
    work = await data_work(request)
    given = {name: request.query.get(name, "") for name in ("node", "repository", "snapshot", "to")}
    prepared = await prepare_restore(work, volume_name(request), RestoreVolumeRequest(**given))
    view = work.store.view
    planned = prepared.plan(view).value
    return _lines([*volumes.restore_lines(view, planned, prepared.snapshots), *prepared.warnings_about(planned)])


async def back_up(request: web.Request) -> web.Response:
    work = await data_work(request)
    view, now_ns = work.store.view, work.clock.now_ns()
    subjects = subjects_to_save(view, volume_name(request))
    return _lines(line for subject in subjects for line in volumes.backup_lines(view, subject, now_ns))


async def targets(request: web.Request) -> web.Response:
    """Return the nodes to which a volume could be moved, by those that have it, and on which it could be restored."""
    work, name = await data_work(request), volume_name(request)
    view, now_ns = work.store.view, work.clock.now_ns()
    moves = {node_name(each, each.id): volumes.move_targets(view, name, each, now_ns) for each in holders(view, name)}
    stuck = (each for each in holders(view, name) if not moves[node_name(each, each.id)])
    reasons = {node_name(each, each.id): volumes.move_obstacle(view, name, each, now_ns) for each in stuck}
    obstacles = {node: reason for node, reason in reasons.items() if reason}
    return json_response(
        {"Move": moves, "MoveObstacles": obstacles, "Restore": volumes.restore_targets(view, name, now_ns)}
    )


ROUTES = (
    Route("GET", "/shoal/nodes/{id}/plans/drain", drain, ADMIN),
    Route("GET", "/shoal/nodes/{id}/plans/demote", demote, ADMIN),
    Route("GET", "/shoal/nodes/{id}/plans/remove", remove, ADMIN),
    Route("GET", "/shoal/volumes/{name}/plans/move", move, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/volumes/{name}/plans/restore", restore, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/volumes/{name}/plans/backup", back_up, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/volumes/{name}/targets", targets, ADMIN, Scope.LEADER),
)
