"""Says whether a node's data is out of reach. A dead disk counts like a dead host, whose other tasks stay."""

from __future__ import annotations

from shoal.core.cluster.sick_nodes import DISK_FAULTS
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.volumes.standby import NODE_POOLS


def has_dead_pool(view: SwarmView, node_id: str) -> bool:
    """Whether a node's pool is broken or lost, or its disk hangs. A pool that is only full isn't dead."""
    pool = NODE_POOLS.get(view, node_id)
    if pool is None:
        return False
    fault = DISK_FAULTS.get(view, node_id)
    return pool.is_dead or (fault is not None and fault.stalls_node)


def has_lost_data(view: SwarmView, node_id: str) -> bool:
    return is_down(view.node(node_id)) or has_dead_pool(view, node_id)
