"""Finds the outdated data that gives way when current data arrives on its node.

Say `shop_data` was failed over from A to B. A still has the earlier volume, with the writes that the copy lacked. If a
drain brings the data back to A, that volume is set aside as replaced data, and blocks nothing.
"""

from __future__ import annotations

from collections.abc import Iterable

from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.moves.groups import direct_users
from shoal.core.view import SwarmView
from shoal.model.volumes.standby import PAST_FAILOVERS, PastFailover


def is_outdated_on(view: SwarmView, source: str, node_id: str) -> bool:
    """Whether a failover, a restore or a person has put other data in the place of what a node has.

    Data that a task has merely started without isn't: it may be the only real data, and a person has to choose.
    """
    catalog = Catalog(view)
    if not catalog.firm_bindings_on(source, node_id):
        return False
    in_force = [binding for part in catalog.parts_of(source) for binding in catalog.bindings_in_force(part)]
    has_gone_on = all(binding.node_id != node_id for binding in in_force)
    is_given_up = any(binding.is_restored for binding in in_force)
    return has_gone_on and is_given_up and not direct_users(view, (source,), node_id)


def last_rank(catalog: Catalog, source: str, node_id: str) -> int:
    """Return a number that rises whenever a slot is bound to a node's volume or folder anew."""
    return max((binding.rank for binding in catalog.firm_bindings_on(source, node_id)), default=0)


def is_in_place(view: SwarmView, failover: PastFailover, source: str) -> bool:
    """Whether what a failover has left on the old node still has its own name there, and nothing has used it since."""
    is_same = last_rank(Catalog(view), source, failover.source_id) == failover.ranks.get(source)
    return is_same and is_outdated_on(view, source, failover.source_id)


def to_set_aside(view: SwarmView, sources: Iterable[str], node_id: str) -> dict[str, int]:
    """Return those of these that are outdated on a node, each with the time of the failover that has left it, or 0."""
    failovers = [each for each in PAST_FAILOVERS.all(view).values() if each.source_id == node_id]
    return {
        source: max((each.done_at_ns for each in failovers if is_in_place(view, each, source)), default=0)
        for source in sources
        if is_outdated_on(view, source, node_id)
    }
