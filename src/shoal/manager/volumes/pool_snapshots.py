"""The snapshots in pools, as deployments take them and as `volume backups` and `volume restore` use them."""

from __future__ import annotations

import asyncio
import contextlib
from typing import NamedTuple

import structlog

from shoal.core.standby.pooling import is_standby_on, left_behind
from shoal.errors import ShoalError
from shoal.lib.supervise import gather
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.backups import Snapshot
from shoal.model.objects import node_name
from shoal.model.volumes import pool_calls
from shoal.model.volumes.standby import NODE_POOLS, PoolSnapshot

_log = structlog.get_logger(__name__)

# A node that hangs must hold up neither a deployment, which may be the cure, nor a list.
ANSWER_SECONDS = 5.0


class HeldSnapshot(NamedTuple):
    node_id: str
    snapshot: PoolSnapshot


async def snapshot_before_deployment(work: DataWork, stack: str, number: int) -> None:
    view = work.store.view
    at_ns = work.store.clock.now_ns()

    async def take(node_id: str) -> None:
        call = pool_calls.KeepSnapshot(
            stack=stack, at_ns=at_ns, deployment=number, left_behind=left_behind(view, node_id)
        )
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                await request_of_node(work, node_id, call)
        except (ShoalError, TimeoutError) as error:
            _log.warning("a deployment goes on without a snapshot", stack=stack, node=node_id, reason=str(error))

    if is_standby_on(view):
        await gather(
            *(take(node_id) for node_id, pool in NODE_POOLS.all(view).items() if stack in pool.stacks.values())
        )


async def snapshots_in_pools(work: DataWork, volume: str) -> list[HeldSnapshot]:
    """Return the standby copies and the snapshots from before deployments that have a volume, or all of them."""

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
    purpose = f"before deployment {snapshot.deployment}" if snapshot.deployment else "standby copy"
    return [
        Snapshot(id=snapshot.id, at_ns=snapshot.at_ns, volume=source, run=snapshot.id, pool=f"{purpose}, on {node}")
        for source in snapshot.sources
    ]
