"""Removes volumes from any node, and what the nodes keep of earlier data. All raise ShoalError."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.moves.groups import users_on
from shoal.core.data.volumes.moves.outdated import is_in_place
from shoal.core.data.volumes.moves.requests import refuse_conflicting_move
from shoal.core.status.failovers import unaccepted_failovers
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
    """Remove the earlier data of a volume from one node, or from all that aren't down.

    The writes that a failover has lost stay until its finding is accepted, since every restore suggests this command.
    """
    view = work.store.view
    refuse_conflicting_move(view, (name,), ())
    nodes = [find_node(view, node_reference)] if node_reference else reachable_nodes(view.nodes())
    spared = [each for each in unaccepted_failovers(view) if name in each.ranks]
    if await remove_copies(work, (name,), nodes, tuple(each.done_at_ns for each in spared)):
        return
    for failover in spared:
        if failover.source_id in {node.id for node in nodes} and not is_in_place(view, failover, name):
            host = failover.source_name
            raise Conflict(
                f"the replaced {name} on {host} has the writes that a failover has lost: if you need none of them, "
                f"first run shoal finding accept failover {host}"
            )
    raise NotFound(f"no replaced copy of {name} was found: see shoal volume ls --swarm")


def reachable_nodes(nodes: Iterable[Node]) -> list[Node]:
    return [node for node in nodes if not is_down(node)]


async def remove_copies(
    work: DataWork, names: tuple[str, ...], nodes: Collection[Node], spared_times_ns: tuple[int, ...] = ()
) -> int:
    call = calls.RemoveCopies(volumes=names, spared_times_ns=spared_times_ns)
    return sum([(await request_of_node(work, node.id, call)).count for node in nodes])
