"""Compares the generation that the record has for a copy with the stamp that its node reports."""

from __future__ import annotations

from shoal.core.settings.service import BACKUP_EXTERNAL, QUORUM
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.volumes.records import DataCopy
from shoal.model.volumes.stamps import GENERATIONS_KEPT, Damage, NodeStamps, Stamp

_ACCIDENTS = (Damage.UNMOUNTED, Damage.OLDER, Damage.DETACHED)
# Removing a stack, clearing or replacing its data, and deploying it again is how people start over.
_RESETS = (Damage.EMPTIED, Damage.REPLACED)


def refused_damage(view: SwarmView, copy: DataCopy) -> tuple[Damage, ...]:
    """Return the kinds of damage that nobody can have intended for a copy."""
    if copy.is_accepted or not copy.generation:
        return ()
    return (*_ACCIDENTS, *_RESETS) if copy.is_damaged or _is_needed(view, copy) else _ACCIDENTS


def accepted(copy: DataCopy, stamp: Stamp) -> DataCopy:
    """Return a copy whose present content counts as the data."""
    return replace(copy, is_accepted=True, damage=Damage.NONE, generation=stamp.generation)


def with_stamp(view: SwarmView, source: str, copy: DataCopy, report: NodeStamps | None) -> DataCopy:
    """Return a copy with its node's newest generation, or with the damage because of which that doesn't count."""
    if report is None or (source not in report.stamps and report.daemon_id != copy.daemon_id):
        # the node's version has no stamps, or a recovery has given its id to another host
        return replace(copy, generation=0, damage=Damage.NONE)
    stamp = report.stamps.get(source, Stamp())
    if copy.is_accepted or not copy.generation:
        if stamp.damage or stamp.generation in (0, copy.generation):
            return copy
    elif damage := _damage(copy, stamp):
        counts = _is_needed(view, copy) if damage == Damage.MISSING else damage in refused_damage(view, copy)
        return replace(copy, damage=damage) if counts else accepted(copy, stamp)
    return replace(
        copy,
        daemon_id=report.daemon_id,
        generation=stamp.generation,
        service_ids=stamp.service_ids,
        damage=Damage.NONE,
        is_accepted=False,
    )


def _damage(copy: DataCopy, stamp: Stamp) -> Damage:
    if stamp.damage:
        return stamp.damage
    if stamp.ignored_generation > copy.generation:
        return stamp.ignored_damage
    if copy.generation in stamp.generations:
        return Damage.NONE
    if copy.damage == Damage.MISSING:
        # nodes drop the stamp of what stays missing
        return Damage.REPLACED if stamp.generation else Damage.MISSING
    is_far_ahead = len(stamp.generations) == GENERATIONS_KEPT and stamp.generations[0] > copy.generation
    if copy.damage in (Damage.OLDER, Damage.REPLACED):
        return copy.damage
    return Damage.NONE if is_far_ahead else Damage.OLDER


def _is_needed(view: SwarmView, copy: DataCopy) -> bool:
    """Whether a service can't do without it. A member that could restore itself must still not outvote the others."""
    labels = (each.spec.labels for each in map(view.service, copy.service_ids) if each is not None)
    return any(QUORUM.of(each) or not BACKUP_EXTERNAL.of(each) for each in labels)
