"""The snapshots in pools, as `volume backups` and `volume restore` use them."""

from __future__ import annotations

import asyncio
import contextlib
from typing import NamedTuple

from shoal.errors import ShoalError
from shoal.lib.supervise import gather
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import Snapshot
from shoal.model.objects import node_name
from shoal.model.volumes import pool_calls
from shoal.model.volumes.standby import NODE_POOLS, PoolSnapshot, update_text

# A node that hangs must not hold up a list.
ANSWER_SECONDS = 5.0


class HeldSnapshot(NamedTuple):
    node_id: str
    snapshot: PoolSnapshot


async def snapshots_in_pools(work: DataWork, volume: str) -> list[HeldSnapshot]:
    """Return the standby copies and the snapshots from before updates that have a volume, or all of them."""

    async def read(node_id: str) -> list[HeldSnapshot]:
        with contextlib.suppress(ShoalError, TimeoutError):
            async with asyncio.timeout(ANSWER_SECONDS):
                found = await request_of_node(work, node_id, pool_calls.ReadPool())
            return [HeldSnapshot(node_id, each) for each in found.snapshots if each.deployment or each.origin_id]
        return []

    by_node = await gather(*map(read, NODE_POOLS.all(work.store.view)))
    return [held for of_node in by_node for held in of_node if not volume or volume in held.snapshot.sources]


def as_backups(work: DataWork, held: HeldSnapshot) -> list[Snapshot]:
    """Return an item for each volume and folder of a snapshot, as a repository lists them."""
    snapshot, node = held.snapshot, node_name(work.store.view.node(held.node_id), held.node_id)
    purpose = f"before {update_text(snapshot.deployment, snapshot.service)}" if snapshot.deployment else "standby copy"
    return [
        Snapshot(id=snapshot.id, at_ns=snapshot.at_ns, volume=source, run=snapshot.id, pool=f"{purpose}, on {node}")
        for source in snapshot.sources
    ]
