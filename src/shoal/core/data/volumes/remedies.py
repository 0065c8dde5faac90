"""Fits the remedy for lost data to the backups that exist. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

from shoal.core.cluster.node_references import node_reference
from shoal.core.data.volumes.moves.placement import drain_targets
from shoal.core.services.data_sources import mounted_data
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.language.texts import age_text
from shoal.lib.units import DAY_NS, SECOND_NS, format_time
from shoal.model.backups import BACKUPS, Snapshot
from shoal.model.objects import Node, Service
from shoal.model.status.remedies import Loss, Step


def last_snapshot(view: SwarmView, service: Service, slot: int, source: str = "") -> Snapshot | None:
    """Return that of one volume or folder, or of any of a slot's. Of the slots that share one, only one backs it up."""
    names = [source] if source else mounted_data(service.spec, service.id, slot)
    found = (
        snapshot
        for state in BACKUPS.all(view).values()
        for snapshot in state.snapshots
        if snapshot.volume in names
        or (not source and (snapshot.service_name, snapshot.slot) == (service.spec.name, slot))
    )
    return max(found, key=lambda each: each.at_ns, default=None)


def with_backup(steps: Iterable[Step], snapshot: Snapshot | None, wall_ns: int) -> Iterator[Step]:
    """Say what a restore costs, and don't offer to start without data that has a backup."""
    for step in steps:
        if step.loss == Loss.SINCE_BACKUP:
            # a repository may have backups that this swarm hasn't made
            which = _backup_text(snapshot, wall_ns) if snapshot is not None else "a backup, though none is known"
            yield step._replace(text=f"if that data is lost, go on from {which}:")
        elif step.loss == Loss.NOTHING or snapshot is None:
            yield step


def restore_elsewhere(view: SwarmView, service: Service, slot: int, snapshot: Snapshot, home_id: str) -> Iterator[Step]:
    """Name the least busy node that can take the slot."""
    home = view.node(home_id) or Node(id=home_id)
    targets = [each for each in drain_targets(view, service, slot, home) if not is_down(each)]
    target = min(
        targets, key=lambda each: (sum(task.is_wanted for task in view.tasks_of_node(each.id)), each.id), default=None
    )
    if target is None:
        yield Step("no other node can take it: add one, change its constraints, or remove an old copy")
    node = node_reference(view, target) if target is not None else "NODE"
    yield Step("", shlex.join(["shoal", "volume", "restore", "--node", node, snapshot.volume]), Loss.SINCE_BACKUP)


def _backup_text(snapshot: Snapshot, wall_ns: int) -> str:
    age_ns, (day, _, time) = max(0, wall_ns - snapshot.at_ns), format_time(snapshot.at_ns).partition("T")
    when = day if age_ns >= DAY_NS else f"{time[:5]} UTC"
    return f"the backup of {when}, {age_text(age_ns / SECOND_NS).lower()} old"
