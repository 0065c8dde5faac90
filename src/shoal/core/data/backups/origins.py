"""Tells apart the snapshots of swarms that share a repository, such as production and staging with the same names.

A restored swarm has the cluster id of the original, which may still be running. So it saves as `CLUSTER.SUFFIX`, and
only reads the snapshots of the original.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import groupby

from shoal.core.cluster.recovery import recovery_of
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.lib.units import moment_text
from shoal.model.backups import BACKUPS, Snapshot


def saving_id(view: SwarmView) -> str:
    """Return the `swarm_id` of the snapshots that this swarm makes."""
    recovery, cluster = recovery_of(view), view.cluster()
    assert cluster is not None, "a swarm with a leader has one"
    return recovery.swarm_id if recovery is not None else cluster.id


def in_order_of_saving(view: SwarmView, snapshots: Sequence[Snapshot]) -> list[Snapshot]:
    """Put this swarm's last backups last. A snapshot has the time of its node, whose clock may have been ahead."""
    last_ids = {snapshot.id for state in BACKUPS.all(view).values() for snapshot in state.snapshots}
    return sorted(snapshots, key=lambda snapshot: snapshot.id in last_ids and snapshot.swarm_id == saving_id(view))


def of_complete_runs(snapshots: Sequence[Snapshot]) -> list[Snapshot]:
    """Leave out backups that were cut short between two volumes: a restore would mix the data of two moments."""
    sizes = Counter(snapshot.run for snapshot in snapshots)
    return [snapshot for snapshot in snapshots if sizes[snapshot.run] >= snapshot.run_size]


def of_one_swarm(snapshots: Sequence[Snapshot], own_swarm_id: str | None) -> Sequence[Snapshot]:
    """Of snapshots, oldest first, return this swarm's own; if it has none, those of the only swarm that has some.

    A swarm and those restored from it count as one, provided that each began to save after the last had stopped.

    Raises:
        InvalidArgument: the user has to choose between other swarms.
    """
    own = [snapshot for snapshot in snapshots if snapshot.swarm_id == own_swarm_id]
    if own:
        return own
    related = [snapshot for snapshot in snapshots if _cluster_of(snapshot.swarm_id) == _cluster_of(own_swarm_id)]
    snapshots = related or snapshots
    newest = {snapshot.swarm_id: snapshot for snapshot in snapshots}
    # A, A, B, B are two stretches of two swarms. A, B, A are three, so A went on after B had begun.
    stretch_count = len(list(groupby(snapshots, key=lambda snapshot: snapshot.swarm_id)))
    have_overlapped = stretch_count > len(newest)
    if have_overlapped or len(set(map(_cluster_of, newest))) > 1:
        choices = ", ".join(
            f"{snapshot.id[:8]} (swarm {snapshot.swarm_id}, {moment_text(snapshot.at_ns)})"
            for snapshot in newest.values()
        )
        raise InvalidArgument(f"several swarms have saved this: choose a --snapshot; the newest of each are {choices}")
    return snapshots


def _cluster_of(swarm_id: str | None) -> str | None:
    return swarm_id and swarm_id.partition(".")[0]
