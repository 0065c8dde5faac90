"""Begins the restores that fail a node over. All functions raise ShoalError."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from shoal.core.data.standby.failover import plan_failovers, standbys_of
from shoal.core.data.standby.resent_files import resent_files
from shoal.core.data.volumes.moves.requests import plan_new_move
from shoal.core.tasks.reachability import is_down
from shoal.errors import Conflict, NotFound, ShoalError
from shoal.manager.lookup import find_node
from shoal.manager.standby.copier import copy_among
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.actions import Action
from shoal.model.base import replace
from shoal.model.objects import node_name
from shoal.model.volumes import pool_calls
from shoal.model.volumes.standby import FailoverPlan, PoolSnapshot
from shoal.store.store import Planned
from shoal.store.view import View


def lost_node_id(view: View, reference: str) -> str:
    """Return the node whose copies a person wants to use."""
    node = find_node(view, reference)
    name = node_name(node, node.id)
    if not standbys_of(view, node.id) and not resent_files(view, node.id):
        raise NotFound(f"no data of node {name} has a standby copy: see shoal volume ls --swarm")
    if not is_down(node):
        raise Conflict(f"node {name} isn't down: to move its data without a loss, use shoal node drain {name}")
    return node.id


async def begin_failovers(
    work: DataWork, node_id: str, is_accepted: Callable[[View, FailoverPlan], bool], actor: str = ""
) -> list[FailoverPlan]:
    """Return the plan for each stack of a node, and begin those that are accepted and have no obstacle."""
    copies = await _read_copies(work, node_id)

    def plan(view: View) -> Planned[list[FailoverPlan]]:
        actions: list[Action] = []
        plans = []
        for failover in plan_failovers(view, node_id, copies, iter(work.ids.new, None), work.store.clock.now_ns()):
            is_begun = failover.move is not None and is_accepted(view, failover.plan)
            if failover.move is not None and is_begun:
                actions += plan_new_move(view, failover.move)
            plans.append(failover.plan if is_begun else replace(failover.plan, move_id=""))
        return Planned(actions, plans)

    return await work.store.update_with_retries(plan, actor)


async def _read_copies(work: DataWork, node_id: str) -> dict[str, PoolSnapshot]:
    """A standby node that doesn't answer only holds up its own copies."""
    copies = {}
    for standby in standbys_of(work.store.view, node_id):
        with contextlib.suppress(ShoalError):
            found = await request_of_node(work, standby.standby_id, pool_calls.ReadPool())
            if (copy := copy_among(found.snapshots, standby)) is not None:
                copies[standby.key] = copy
    return copies
