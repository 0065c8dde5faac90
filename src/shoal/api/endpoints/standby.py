"""`/shoal/standby` and `/shoal/nodes/{id}/failover`: standby copies and their use. Not in Docker's API."""

from __future__ import annotations

from aiohttp import web

from shoal.api.requests import actor_of, flag, read_view, require_manager
from shoal.api.responses import json_response
from shoal.api.routing import Route, Scope
from shoal.core.data.standby.failover import data_without_copy, loss_of, parts_of
from shoal.core.data.standby.last_copies import check_turning_off
from shoal.core.data.standby.pooling import is_standby_on, moves_within_node
from shoal.core.data.volumes.moves.groups import Groups
from shoal.lib.json_types import Json
from shoal.lib.supervise import gather
from shoal.lib.units import format_time
from shoal.manager.volumes.nodes import request_of_node
from shoal.model.objects import node_name
from shoal.model.states import NodeState
from shoal.model.tokens import ADMIN
from shoal.model.volumes.pool_calls import CheckPool
from shoal.model.volumes.standby import NODE_POOLS, STANDBYS, FailoverPlan


async def list_copies(request: web.Request) -> web.Response:
    """Return the standby copies with their moments, and the nodes that have yet to make their pool."""
    view, work = await read_view(request), require_manager(request).leader.data_work
    now_ns, pools = work.store.clock.now_ns(), NODE_POOLS.all(view)
    copies, groups = [], Groups(view)
    for key, standby in sorted(STANDBYS.all(view).items()):
        at_ns = work.standby_times_ns.get(key, standby.behind_since_ns)
        copies.append(
            {
                "Stack": standby.stack,
                "NodeID": standby.node_id,
                "Node": standby.hostname,
                "Standby": node_name(view.node(standby.standby_id), standby.standby_id),
                "Volumes": list(standby.sources),
                "Time": format_time(at_ns) if at_ns else None,
                "AgeSeconds": round((now_ns - at_ns) / 1e9, 1) if at_ns else None,
                "Error": standby.error,
                "Obstacle": "; ".join(
                    filter(None, (part.hindrance for part in parts_of(view, groups, standby, now_ns)))
                ),
            }
        )
    ready = (node for node in view.nodes() if node.status.state == NodeState.READY)
    return json_response(
        {
            "IsOn": is_standby_on(view),
            "Copies": copies,
            "WithoutPool": sorted(node_name(node, node.id) for node in ready if node.id not in pools),
        }
    )


async def plan_switch(request: web.Request) -> web.Response:
    """Return the groups of services that restart if standby copies are turned on, or `off`. Refuse if a node can't."""
    view, work = await read_view(request), require_manager(request).leader.data_work
    is_leaving = flag(request, "off")
    if is_leaving:
        check_turning_off(view)
    moves = {node.id: moves_within_node(view, node.id, is_leaving=is_leaving) for node in view.nodes()}
    checks = {node.id: CheckPool() for node in view.nodes() if node.status.state == NodeState.READY}
    if is_leaving:
        groups = {node_id: tuple(tuple(move.stacks) for move in moves[node_id]) for node_id in checks}
        checks = {node_id: CheckPool(leaving=leaving) for node_id, leaving in groups.items()}
    await gather(*(request_of_node(work, node_id, check) for node_id, check in checks.items()))
    restarts = [list(move.services) for of_node in moves.values() for move in of_node if move.services]
    return json_response({"Restarts": restarts})


async def fail_over(request: web.Request) -> web.Response:
    """Restore a lost node's data from its standby copies. With `dryRun`, only say what that would do and lose."""
    from shoal.manager.standby.failovers import begin_failovers, lost_node_id

    view, work = await read_view(request), require_manager(request).leader.data_work
    node_id, is_dry_run = lost_node_id(view, request.match_info["id"]), flag(request, "dryRun")
    plans = await begin_failovers(work, node_id, is_dry_run=is_dry_run, actor=actor_of(request))
    hostname = next((each.hostname for each in STANDBYS.all(view).values() if each.node_id == node_id), node_id)
    return json_response(
        {
            "Failovers": list(map(_plan_view, plans)),
            "Effects": [loss_of(plan, hostname) for plan in plans if not plan.obstacle],
            "WithoutCopy": data_without_copy(view, node_id),
        },
        200 if is_dry_run else 202,
    )


def _plan_view(plan: FailoverPlan) -> Json:
    return {
        "Stack": plan.stack,
        "Volumes": list(plan.volumes),
        "Target": plan.target,
        "Time": format_time(plan.at_ns) if plan.at_ns else None,
        "OlderThanRelease": plan.is_older_than_release,
        "RepeatedSteps": list(plan.repeated_steps),
        "Obstacle": plan.obstacle,
        "MoveID": plan.move_id,
    }


ROUTES = (
    Route("GET", "/shoal/standby", list_copies, ADMIN, Scope.LEADER),
    Route("GET", "/shoal/standby/switch", plan_switch, ADMIN, Scope.LEADER),
    Route("POST", "/shoal/nodes/{id}/failover", fail_over, ADMIN, Scope.LEADER),
)
