"""Fits the remedy for lost data to the backups that exist. Pure.

A task that misses its volume could get a backup or an empty volume. If last night's backup exists, the advice names it
with its age, and leaves out the empty volume.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

from shoal.core.cluster.node_references import node_reference
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.last_backup import last_saved
from shoal.core.data.volumes.moves.placement import drain_targets
from shoal.core.services.data_sources import is_part_of, mounted_data
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.language.texts import age_text
from shoal.lib.units import DAY_NS, SECOND_NS, format_time
from shoal.model.backups import BACKUPS, Snapshot, slot_key
from shoal.model.objects import Node, Service, node_name
from shoal.model.status.remedies import Loss, RemedyStep
from shoal.model.volumes.standby import STANDBYS


def last_snapshot(view: SwarmView, service: Service, slot: int, source: str = "") -> Snapshot | None:
    """Return that of one volume or folder, or of any of a slot's."""
    catalog, found = Catalog(view), []
    for name in [source] if source else mounted_data(service.spec, service.id, slot):
        binding = catalog.newest_binding(service.spec.name, slot, name)
        if saved := last_saved(view, catalog, name, binding.node_id if binding else ""):
            found.append(saved.snapshot)
    # a dump may be of data that is in no volume
    if not source and (state := BACKUPS.get(view, slot_key(service.spec.name, slot))):
        found += [snapshot for snapshot in state.snapshots if snapshot.volume == service.spec.name]
    return max(found, key=lambda snapshot: snapshot.at_ns, default=None)


def with_backup(steps: Iterable[RemedyStep], snapshot: Snapshot | None, wall_ns: int) -> Iterator[RemedyStep]:
    """Say what a restore costs, and don't offer to start without data that has a backup."""
    for step in steps:
        if step.loss == Loss.SINCE_BACKUP:
            # a repository may have backups that this swarm hasn't made
            which = _backup_text(snapshot, wall_ns) if snapshot is not None else "a backup, though none is known"
            yield step._replace(text=f"if that data is lost, go on from {which}:")
        elif step.loss == Loss.NOTHING or snapshot is None:
            yield step


def with_standby_copy(view: SwarmView, steps: Iterable[RemedyStep], source: str) -> Iterator[RemedyStep]:
    """Let a person choose between the backups and a standby copy of lost data, since a restore refuses to."""
    copies = (each for each in STANDBYS.all(view).values() if is_part_of(source, each.sources))
    holder = next(filter(None, (view.node(each.standby_id) for each in copies)), None)
    for step in steps:
        if holder is not None and step.loss == Loss.SINCE_BACKUP:
            text = f"if that data is lost, find the id of its standby copy on {node_name(holder, holder.id)} with"
            yield RemedyStep(text, shlex.join(["shoal", "volume", "backups", source]))
            yield RemedyStep(
                "and restore it with", shlex.join(["shoal", "volume", "restore", "--snapshot", "ID", source])
            )
        else:
            yield step


def restore_elsewhere(
    view: SwarmView, service: Service, slot: int, snapshot: Snapshot, home_id: str
) -> Iterator[RemedyStep]:
    """Name the least busy node that can take the slot."""
    home = view.node(home_id) or Node(id=home_id)
    targets = [target for target in drain_targets(view, service, slot, home) if not is_down(target)]

    def load(target: Node) -> tuple[int, str]:
        return sum(task.is_wanted for task in view.tasks_of_node(target.id)), target.id

    if targets:
        node = node_reference(view, min(targets, key=load))
    else:
        node = "NODE"
        yield RemedyStep("no other node can take it: add one, change its constraints, or remove an old copy")
    yield RemedyStep("", shlex.join(["shoal", "volume", "restore", "--node", node, snapshot.volume]), Loss.SINCE_BACKUP)


def _backup_text(snapshot: Snapshot, wall_ns: int) -> str:
    age_ns = max(0, wall_ns - snapshot.at_ns)
    day, _, time = format_time(snapshot.at_ns).partition("T")
    when = day if age_ns >= DAY_NS else f"{time[:5]} UTC"
    return f"the backup of {when}, {age_text(age_ns / SECOND_NS).lower()} old"
