"""Turns requests for a move into a `Move`, or refuses them."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.core.data.copies.damage import damage_obstacle
from shoal.core.data.volumes.moves.groups import (
    anonymous_beside,
    group_of,
    has_volume,
    holders,
)
from shoal.core.data.volumes.moves.obstacles import (
    conflicting_move,
    name_obstacle,
    node_obstacle,
    placement_obstacle,
)
from shoal.core.view import SwarmView
from shoal.errors import Conflict, InvalidArgument, NotFound
from shoal.model.actions import Action
from shoal.model.objects import Node, node_name
from shoal.model.volumes.moves import MOVES, Move


def source_of(view: SwarmView, volume: str, chosen: Node | None = None) -> Node:
    """Return the node to move a volume from. Raises NotFound, or InvalidArgument if the user has to choose."""
    if chosen is not None and not has_volume(view, chosen, volume):
        raise NotFound(
            f"--from: node {node_name(chosen, chosen.id)} has no volume {volume}: see shoal volume ls --swarm"
        )
    if chosen is not None:
        return chosen
    found = holders(view, volume)
    if not found:
        raise NotFound(f"no node has the data of a volume {volume}: see shoal volume ls --swarm")
    if len(found) > 1:
        raise InvalidArgument(f"nodes {host_names(found)} each have a volume {volume}: choose one with --from")
    return found[0]


def new_move(
    view: SwarmView, move_id: str, volume: str, source: Node, target: Node, now_ns: int, beside: Sequence[str] = ()
) -> Move:
    """Return the move of a volume and of all that belongs with it, or with those `beside` it.

    Raises Conflict, InvalidArgument.
    """
    if source.id == target.id:
        raise Conflict(f"volume {volume} is on node {node_name(target, target.id)} already")
    group = group_of(view, (volume, *beside), source.id)
    # a slot that hasn't run yet may name volumes that don't exist
    volumes = tuple(name for name in group.volumes if has_volume(view, source, name))
    anonymous = anonymous_beside(view, volumes, source.id)
    refuse_conflicting_move(view, group.volumes, (source.id, target.id))
    obstacle = (
        node_obstacle(source)
        or node_obstacle(target)
        or damage_obstacle(view, volumes, source.id)
        or name_obstacle(view, group.volumes, target)
        or placement_obstacle(view, group, source.id, target, now_ns)
    )
    if obstacle:
        raise Conflict(f"cannot move volume {volume}: {obstacle}")
    return Move(
        id=move_id,
        volumes=volumes + anonymous,
        anonymous=anonymous,
        source_id=source.id,
        target_id=target.id,
        started_at_ns=now_ns,
        slots=group.slots,
    )


def plan_new_move(view: SwarmView, move: Move) -> list[Action]:
    """Return the actions that store a new move, in place of earlier ones of its volumes."""
    removals = []
    for earlier in MOVES.all(view).values():
        if earlier.is_tidy and set(earlier.named_volumes) <= set(move.volumes):
            removals.append(MOVES.remove(view, earlier.id))
    return [*removals, MOVES.put(view, move.id, move)]


def refuse_conflicting_move(view: SwarmView, volumes: tuple[str, ...], node_ids: tuple[str, ...]) -> None:
    """Raise Conflict if another move of these volumes is in the way."""
    move = conflicting_move(view, volumes, node_ids)
    if move is None:
        return
    name = move.volumes[0]
    if move.has_ended:
        spare = node_name(view.node(move.spare_id), move.spare_id)
        raise Conflict(f"node {spare} has yet to tidy up after the last move of volume {name}: try again when it has")
    raise Conflict(
        f"volume {name} is being {move.participle}: wait for that, or end it with shoal volume cancel {name}"
    )


def host_names(nodes: Sequence[Node]) -> str:
    return ", ".join(sorted(node_name(node, node.id) for node in nodes))
