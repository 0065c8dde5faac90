"""Tells apart the snapshots of swarms that share a repository, such as production and staging with the same names."""

from __future__ import annotations

from collections.abc import Sequence

from shoal.errors import InvalidArgument
from shoal.lib.units import format_time
from shoal.model.data.backups import Snapshot


def of_one_swarm(snapshots: Sequence[Snapshot], own_swarm_id: str | None) -> Sequence[Snapshot]:
    """Of snapshots, oldest first, return this swarm's own; if it has none, those of the only swarm that has some.

    Raises:
        InvalidArgument: the user has to choose between other swarms.
    """
    newest = {each.swarm_id: each for each in snapshots}
    if own_swarm_id in newest:
        return [each for each in snapshots if each.swarm_id == own_swarm_id]
    if len(newest) > 1:
        choices = ", ".join(
            f"{each.id[:8]} (swarm {each.swarm_id}, {format_time(each.at_ns)[:19]} UTC)" for each in newest.values()
        )
        raise InvalidArgument(f"several swarms have saved this: choose a --snapshot; the newest of each are {choices}")
    return snapshots
