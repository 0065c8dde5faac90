"""Finds the moves and restores that somebody has asked for, and that have failed. Pure.

Their command may have been detached, or closed with its laptop. Those of a drain have a finding of their own.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from shoal.core.data.copies.dead_pools import has_lost_data
from shoal.core.data.volumes.moves.drain import RECORD_KEPT_NS
from shoal.core.view import SwarmView
from shoal.model.findings import causes
from shoal.model.objects import node_name
from shoal.model.status.finding import Finding
from shoal.model.status.remedies import RemedyStep
from shoal.model.volumes.moves import MOVES, Move, Phase


def move_findings(view: SwarmView, now_ns: int) -> Iterator[Finding]:
    """Yield a finding for a day, or until the next attempt. An import fails only in front of its user."""
    moves = list(MOVES.all(view).values())
    for move in moves:
        is_excused = move.is_for_drain or move.is_import or move.is_cancelled
        if move.phase != Phase.FAILED or is_excused or now_ns - move.ended_at_ns >= RECORD_KEPT_NS:
            continue
        if any(each.started_at_ns > move.started_at_ns and set(each.volumes) & set(move.volumes) for each in moves):
            continue
        name, target = move.volumes[0], node_name(view.node(move.target_id), move.target_id)
        yield causes.FAILED_TRANSFER.about(
            name,
            move.ended_at_ns,
            what=f"restored on {target}" if move.is_restore else f"moved to {target}",
            why=move.error,
            advice=[RemedyStep("remove the cause, then:", _command(view, move, target))],
            quoted=shlex.quote(name),
            services=dict.fromkeys(service for service, _ in move.slots),
            # an automatic failover is tried again and again, which is no news
            occurrence=move.lost_from_ns if move.lost_until_ns else move.started_at_ns,
        )


def _command(view: SwarmView, move: Move, target: str) -> str:
    source = view.node(move.source_id)
    if move.is_from_pool and source is not None and has_lost_data(view, source.id):
        # only a failover brings all data of the node back from one moment, and repeats the migrations since
        return shlex.join(["shoal", "node", "failover", node_name(source, source.id)])
    if not move.is_restore:
        return shlex.join(["shoal", "volume", "move", move.volumes[0], target])
    name, snapshot_id = next(iter(move.snapshots.items()))
    return shlex.join(["shoal", "volume", "restore", "--node", target, "--snapshot", snapshot_id[:8], name])
