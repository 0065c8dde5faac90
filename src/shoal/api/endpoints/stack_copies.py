"""`/shoal/stacks/{name}/data-copies`: gives a stack the data of another. Not in Docker's API."""

from __future__ import annotations

import re

from aiohttp import web

from shoal.api.endpoints.swarm_volumes import data_work
from shoal.api.requests import actor_of, read_body
from shoal.api.responses import json_response
from shoal.api.routing import Route, Scope
from shoal.errors import InvalidArgument, NotFound
from shoal.model.objects import node_name
from shoal.model.tokens import DEPLOY
from shoal.model.volumes.moves import MOVES
from shoal.model.volumes.stack_copies import StackCopyRequest

_STACK_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")


async def copy_data(request: web.Request) -> web.Response:
    """Begin to copy the data of the stack `Source`, or with `IsDryRun` only say what that would do."""
    from shoal.manager.volumes.stack_copies import begin_copy

    body, work, target = (
        await read_body(request, StackCopyRequest),
        await data_work(request),
        request.match_info["name"],
    )
    for name in (body.source, target):
        if not _STACK_NAME.fullmatch(name):
            raise InvalidArgument(f'"{name[:64]}" is not the name of a stack: see shoal stack ls')
    plan = await begin_copy(work, target, body, actor_of(request))
    nodes = {
        name: node_name(work.store.view.node(each.target_id), each.target_id)
        for each in plan.moves
        for name in each.volumes
    }
    return json_response(
        {
            "Copies": [
                {"Source": each.original.name, "Name": each.name, "Node": nodes[each.name]} for each in plan.pairs
            ],
            "RepeatedSteps": [name for move in plan.moves for name in move.repeated_steps],
            "Effects": plan.effects,
            "IsProtected": plan.is_protected,
            "MoveIDs": [] if body.is_dry_run else [move.id for move in plan.moves],
        },
        200 if body.is_dry_run else 202,
    )


async def inspect_copy(request: web.Request) -> web.Response:
    """Return the state of one of its moves."""
    from shoal.api.views.swarm_volumes import move_view
    from shoal.core.data.stack_copies.plan import with_awaited_slots

    work, move_id = await data_work(request), request.match_info["move"]
    move = MOVES.get(work.store.view, move_id)
    if move is None or move.stack_copy is None or move.stack_copy.target_stack != request.match_info["name"]:
        raise NotFound(f"move {move_id} not found")
    awaited = with_awaited_slots(work.store.view, move)
    return json_response(move_view(work.store.view, awaited, work.progress.get(move_id)))


ROUTES = (
    Route("POST", "/shoal/stacks/{name}/data-copies", copy_data, DEPLOY, Scope.LEADER),
    Route("GET", "/shoal/stacks/{name}/data-copies/{move}", inspect_copy, DEPLOY, Scope.LEADER),
)
