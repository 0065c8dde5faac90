"""Records under each volume the backups that Shoal 0.8 and earlier have kept only by slot."""

from __future__ import annotations

from shoal.core.confinement import Confinement
from shoal.core.data.backups.saved_data import by_volume
from shoal.core.data.backups.subjects import subjects_of
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.backups import BACKUPS, SAVED_DATA, SavedCopy, SavedData
from shoal.model.base import replace


def from_slots(view: SwarmView) -> list[Action]:
    stored, states = SAVED_DATA.all(view), BACKUPS.all(view)
    found: dict[str, SavedData] = {}
    confinement = Confinement()
    for service in view.services() if states else ():
        # the loop for backups reports a service that can't be read
        with confinement.to(service.id):
            for subject in subjects_of(view, service):
                if (state := states.get(subject.key)) is None:
                    continue
                for name, snapshot in by_volume(subject, state.snapshots):
                    saved = SavedCopy(
                        snapshot=snapshot,
                        service_name=subject.name,
                        slot=subject.slot,
                        repository=subject.settings.repository,
                        repository_id=state.repository_id,
                        proven_at_ns=state.proven_at_ns,
                    )
                    found[name] = _with_copy(found.get(name) or stored.get(name) or SavedData(), saved)
    return [SAVED_DATA.put(view, name, record) for name, record in found.items() if record != stored.get(name)]


def _with_copy(record: SavedData, saved: SavedCopy) -> SavedData:
    """A leader of 0.8 may have made a backup since the record was written."""
    if any(each.snapshot.id == saved.snapshot.id for each in record.copies):
        return record

    def origin(copy: SavedCopy) -> tuple[str, int, str, str]:
        return copy.service_name, copy.slot, copy.repository, copy.snapshot.kind

    others = tuple(each for each in record.copies if origin(each) != origin(saved))
    return replace(record, copies=(*others, saved))
