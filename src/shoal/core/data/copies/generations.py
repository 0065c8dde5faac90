"""Compares the generation that the record has for a copy with the stamp that its node reports.

A host that was put back to a snapshot can't notice that, because its stamps went back too. Say the record has
generation 30. If the node reports 20, 30 and 40, the record goes on to 40. If it reports 10, 20 and 40, it never had
30, so its copy is older than the data.
"""

from __future__ import annotations

from shoal.core.settings.service import BACKUP_EXTERNAL, QUORUM
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.volumes.records import DataCopy
from shoal.model.volumes.stamps import GENERATIONS_KEPT, Damage, NodeStamps, Stamp

_ACCIDENTS = (Damage.UNMOUNTED, Damage.OLDER, Damage.DETACHED)
# Removing a stack, clearing or replacing its data, and deploying it again is how people start over.
_RESETS = (Damage.EMPTIED, Damage.REPLACED)


def counted_damage(view: SwarmView, copy: DataCopy) -> tuple[Damage, ...]:
    """Return the kinds of damage after which a copy doesn't count as the data."""
    if copy.is_accepted or not copy.generation:
        return ()
    if copy.is_damaged or _would_be_missed(view, copy):
        return (*_ACCIDENTS, *_RESETS)
    return _ACCIDENTS


def accepted(copy: DataCopy, stamp: Stamp) -> DataCopy:
    """Return a copy whose present content counts as the data. One that was filled again is guarded at once."""
    is_pending = bool(stamp.damage) or not copy.is_emptied_in_use
    return replace(
        copy,
        is_accepted=is_pending,
        damage=Damage.NONE,
        generation=stamp.generation,
        is_emptied_in_use=False,
        intact_generation=0,
    )


def with_stamp(view: SwarmView, source: str, copy: DataCopy, report: NodeStamps | None) -> DataCopy:
    """Return a copy with its node's newest generation, or with the damage because of which that doesn't count."""
    if report is None or (source not in report.stamps and report.daemon_id != copy.daemon_id):
        # the node's version has no stamps, or a recovery has given its id to another host
        return replace(accepted(copy, Stamp()), is_accepted=copy.is_accepted)
    stamp, counted = report.stamps.get(source, Stamp()), counted_damage(view, copy)
    if not counted:
        # any new, undamaged generation will do
        if stamp.damage or stamp.generation in (0, copy.generation):
            return copy
    elif damage := _damage(copy, stamp):
        counts = _would_be_missed(view, copy) if damage == Damage.MISSING else damage in counted
        if not counts:
            return accepted(copy, stamp)
        return replace(copy, damage=damage, is_emptied_in_use=False)
    # Tasks may go on with a copy that they have emptied, so its generations are still followed.
    intact_generation = copy.intact_generation or copy.generation
    was_used_empty = stamp.emptied_generation > intact_generation
    is_emptied = Damage.EMPTIED in counted and (was_used_empty or stamp.is_emptied_in_use)
    return replace(
        copy,
        daemon_id=report.daemon_id,
        generation=stamp.generation,
        service_ids=stamp.service_ids,
        damage=Damage.EMPTIED if is_emptied else Damage.NONE,
        is_emptied_in_use=is_emptied,
        intact_generation=intact_generation if is_emptied else 0,
        is_accepted=False,
    )


def _damage(copy: DataCopy, stamp: Stamp) -> Damage:
    """Return the damage that a node sees, that a task has ignored, or that only the record's generation reveals."""
    if stamp.damage and not stamp.is_emptied_in_use:
        return stamp.damage
    if stamp.ignored_generation > copy.generation:
        return stamp.ignored_damage
    if copy.generation in stamp.generations:
        return Damage.NONE
    if copy.damage == Damage.MISSING:
        # nodes drop the stamp of what stays missing
        return Damage.REPLACED if stamp.generation else Damage.MISSING
    if copy.damage in (Damage.OLDER, Damage.REPLACED):
        return copy.damage
    # the record's generation may just have dropped out of the node's short list
    is_far_ahead = len(stamp.generations) == GENERATIONS_KEPT and stamp.generations[0] > copy.generation
    return Damage.NONE if is_far_ahead else Damage.OLDER


def _would_be_missed(view: SwarmView, copy: DataCopy) -> bool:
    """Whether a service can't do without it. A member that could restore itself must still not outvote the others."""
    writers = filter(None, map(view.service, copy.service_ids))
    return any(QUORUM.of(writer.spec.labels) or not BACKUP_EXTERNAL.of(writer.spec.labels) for writer in writers)
