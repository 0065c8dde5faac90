"""Begins the restores that fail a node over. All functions raise ShoalError."""

from __future__ import annotations

import contextlib

from shoal.core.data.copies.dead_pools import has_lost_data
from shoal.core.data.standby.copies import standbys_of
from shoal.core.data.standby.failover import EndedLease, plan_failovers
from shoal.core.data.standby.leases import awaits_failover
from shoal.core.data.standby.resent_files import resent_files
from shoal.core.data.volumes.moves.requests import plan_new_move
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
    if not has_lost_data(view, node.id):
        raise Conflict(f"node {name} isn't down: to move its data without a loss, use shoal node drain {name}")
    return node.id


async def begin_failovers(
    work: DataWork, node_id: str, *, is_dry_run: bool = False, ended_lease: EndedLease | None = None, actor: str = ""
) -> list[FailoverPlan]:
    """Return the plan for each stack of a node, and begin those without an obstacle. A person needs no lease."""
    copies = await _read_copies(work, node_id)

    def plan(view: View) -> Planned[list[FailoverPlan]]:
        actions: list[Action] = []
        plans: list[FailoverPlan] = []
        node, now_ns = view.node(node_id), work.store.clock.now_ns()
        if ended_lease is not None and (node is None or not awaits_failover(view, node, now_ns)):
            return Planned(actions, plans)
        for failover in plan_failovers(view, node_id, copies, iter(work.ids.new, None), now_ns, ended_lease):
            is_begun = failover.move is not None and not is_dry_run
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
