"""How Docker gets a service's tasks back to the nodes that have their data, although it can't be told their nodes.

Constraints keep it off other nodes. If each slot has data of its own on another node, the slots return one by one:
Docker fills the lowest free slot, on the allowed node with the fewest of the service's tasks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from shoal.core.migrate.inventory import Member
from shoal.model.base import Struct


class PlacementStep(Struct):
    """Docker runs this many replicas with these further constraints. `node_id`: where the last slot must go, if set."""

    replicas: int
    constraints: tuple[str, ...] = ()
    node_id: str = ""


def reason_not_to_return(member: Member) -> str:
    """Return why Docker would start a slot without its data; empty if it wouldn't."""
    slots = member.tied_slots if member.has_data_by_slot else {}
    if list(slots) != list(range(1, len(slots) + 1)):
        return f"its slots {', '.join(map(str, slots))} have their own data, and Docker would number them anew"
    if len(set(slots.values())) not in (1, len(slots)):
        return "its slots have their own data, and Docker can only put them back all on one node, or each on another"
    if len(set(slots.values())) > 1 and (member.spec["TaskTemplate"].get("Placement") or {}).get("Preferences"):
        return "its slots have their own data, and its placement preferences would keep Docker from putting them back"
    return ""


def only(allowed: Iterable[str], node_ids: Collection[str]) -> tuple[str, ...]:
    """Return the constraints that keep a service off all other nodes."""
    return tuple(f"node.id!={node_id}" for node_id in sorted({*node_ids} - {*allowed}))


def steps_back(member: Member, node_ids: Collection[str]) -> list[PlacementStep]:
    """Return the steps by which a parked service starts again. Removing the constraints afterwards restarts no task."""
    if member.is_global and (member.volumes or member.folders) and member.tied_node_ids:
        # if Docker's labels lead elsewhere, no task starts, rather than one without its data
        return [PlacementStep(replicas=0, constraints=only(member.tied_node_ids, node_ids))]
    homes = list(member.tied_slots.values())
    last = PlacementStep(replicas=member.replicas, constraints=only(homes, node_ids) if homes else ())
    if not member.has_data_by_slot or len(set(homes)) < 2:
        return [last]
    singly = [
        PlacementStep(replicas=n, constraints=only(homes[:n], node_ids), node_id=home)
        for n, home in enumerate(homes, 1)
    ]
    return singly if len(homes) == member.replicas else [*singly, last]
