"""Lets a move begin with the standby copy that its target has, so that rsync only sends what that lacks."""

from __future__ import annotations

from collections.abc import Sequence

import structlog

from shoal.core.data.standby.pooling import stacks_on_arrival
from shoal.core.view import SwarmView
from shoal.errors import NotFound, ShoalError, Unavailable
from shoal.manager.volumes.nodes import request_of_node
from shoal.manager.volumes.work import DataWork
from shoal.model.volumes import pool_calls
from shoal.model.volumes.moves import Move
from shoal.model.volumes.standby import STANDBYS

_log = structlog.get_logger(__name__)

# each round of the copy replaces its snapshot
MAX_ATTEMPTS = 3


def seeded_sources(view: SwarmView, move: Move) -> tuple[str, ...]:
    """Return the volumes and folders of a move of which its target has the standby copy."""
    ends = (move.source_id, move.target_id)
    copies = (each for each in STANDBYS.all(view).values() if (each.node_id, each.standby_id) == ends)
    copied = {source for each in copies for source in each.sources}
    return () if move.is_restore else tuple(source for source in stacks_on_arrival(view, move) if source in copied)


async def seed_from_standby_copy(work: DataWork, move: Move, sources: Sequence[str]) -> None:
    """Raises Unavailable. After any other failure, the move sends everything."""
    for source in sources:
        for _ in range(MAX_ATTEMPTS):
            try:
                await _clone(work, move, source)
                break
            except Unavailable:
                raise
            except ShoalError as error:
                _log.info("a move can't begin with a standby copy", source=source, reason=error.message)


async def _clone(work: DataWork, move: Move, source: str) -> None:
    found = await request_of_node(work, move.target_id, pool_calls.ReadPool())
    copies = [each for each in found.snapshots if each.origin_id == move.source_id and source in each.sources]
    if not copies:
        raise NotFound("the target no longer has it")
    call = pool_calls.CloneSnapshot(move_id=move.id, volume=source, source=source, snapshot_id=copies[-1].id)
    await request_of_node(work, move.target_id, call)
