"""Removes volumes from any node, and what the nodes keep of earlier data. All raise ShoalError."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import users_on
from shoal.core.data.volumes.moves.requests import refuse_conflicting_move
from shoal.core.tasks.reachability import is_down
from shoal.errors import Conflict, NotFound
from shoal.manager.lookup import find_node
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.objects import Node, node_name
from shoal.model.volumes import calls


async def remove_volume(work: DataWork, name: str, node_reference: str) -> None:
    view = work.store.view
    node = find_node(view, node_reference)
    if name not in (node.volumes or ()):
        raise NotFound(f"node {node_name(node, node.id)} has no volume {name}: see shoal volume ls --swarm")
    refuse_conflicting_move(view, (name,), ())
    for user in users_on(view, Homes(view), node.id):
        if name in user.seen:
            raise Conflict(f"volume {name} is in use by service {user.service.spec.name}: remove that or its mount")
    await request_of_node(work, node.id, calls.RemoveVolumes(volumes=(name,)))


async def remove_replaced(work: DataWork, name: str, node_reference: str) -> None:
    """Remove the earlier data of a volume from one node, or from all that aren't down."""
    view = work.store.view
    refuse_conflicting_move(view, (name,), ())
    nodes = [find_node(view, node_reference)] if node_reference else reachable_nodes(view.nodes())
    if not await remove_copies(work, (name,), nodes):
        raise NotFound(f"no replaced copy of {name} was found: see shoal volume ls --swarm")


def reachable_nodes(nodes: Iterable[Node]) -> list[Node]:
    return [node for node in nodes if not is_down(node)]


async def remove_copies(work: DataWork, names: tuple[str, ...], nodes: Collection[Node]) -> int:
    call = calls.RemoveCopies(volumes=names)
    return sum([(await request_of_node(work, node.id, call)).count for node in nodes])
