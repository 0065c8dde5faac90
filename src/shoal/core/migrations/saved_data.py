"""Records under each volume the backups that Shoal 0.8 and earlier have kept only by slot."""

from __future__ import annotations

from shoal.core.confinement import Confinement
from shoal.core.data.backups.saved_data import by_volume
from shoal.core.data.backups.subjects import subjects_of
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.backups import BACKUPS, SAVED_DATA, SavedCopy, SavedData


def from_slots(view: SwarmView) -> list[Action]:
    stored, states = SAVED_DATA.all(view), BACKUPS.all(view)
    found: dict[str, list[SavedCopy]] = {}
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
                    found.setdefault(name, []).append(saved)
    lacking = (name for name in found if name not in stored)
    return [SAVED_DATA.create(name, SavedData(copies=tuple(found[name]))) for name in lacking]
