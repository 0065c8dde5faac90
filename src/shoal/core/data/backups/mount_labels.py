"""What the services that mount a volume say about its backup: to leave it out, or how to keep it still.

A label of any of them counts, even of one that only reads. Two nodes may have different volumes of one name, so a label
is about the copy that its service uses. If that service uses none yet, it is about all.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from posixpath import normpath

from shoal.core.data.backups.subject import Subject
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.kinds import decide_volume_kind
from shoal.core.services.data_sources import all_mounts, expanded_source, is_listed_in, mounted_data, planned_slots
from shoal.core.settings.service import BACKUP_COMMAND, BACKUP_CONSISTENCY, BACKUP_SKIP, ONE_OFF
from shoal.core.view import SwarmView
from shoal.model.backups import LIVE, PAUSE, STOP
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.volumes.kinds import VolumeKind

# the most careful last
_CONSISTENCIES = (LIVE, PAUSE, STOP)


class SkippedVolumes:
    """The volumes and folders that a service lists in `shoal.backup.skip`.

    The word `all` names no volume. It only says that this service asks for no backup, as a migration may.
    """

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._places: set[tuple[str, str]] = set()

    def add_those_of(self, service: Service) -> None:
        words = [word for word in BACKUP_SKIP.of(service.spec.labels) if word != "all"]
        if not words:
            return
        spec = replace(service.spec, labels=service.spec.labels | {BACKUP_SKIP.label: ",".join(words)})
        listed = [mount for mount in all_mounts(spec) if mount.source and is_listed_in(BACKUP_SKIP, spec, mount)]
        for slot in planned_slots(service):
            for mount in listed:
                name = expanded_source(mount.source, spec, service.id, slot)
                self._places.add((normpath(name), self._catalog.node_id(spec.name, slot, name)))

    def has(self, name: str, node_id: str) -> bool:
        return not self._places.isdisjoint((normpath(name), place) for place in (node_id, ""))


def consistency_of(view: SwarmView, subject: Subject) -> str:
    """Return how a backup keeps its files still: as the most demanding of them needs. Nothing for other backups."""
    if subject.service is None or subject.settings.command:
        return ""
    catalog = Catalog(view)
    return _most_careful(consistency_of_volume(view, name, subject.node_of(catalog, name)) for name in subject.volumes)


def consistency_of_volume(view: SwarmView, name: str, node_id: str) -> str:
    mounting = list(_services_mounting(view, Catalog(view), name, node_id))
    stated = [BACKUP_CONSISTENCY.of(service.spec.labels) for service in mounting]
    decision = decide_volume_kind(view, name)
    if not any(stated):
        return LIVE if decision.can_be_copied_live else PAUSE
    consistency = _most_careful(filter(None, stated))
    # an application's label for its uploads must not tear the files of a database that it also mounts
    if consistency == LIVE and decision.kind == VolumeKind.DATABASE and not all(stated):
        return PAUSE
    return consistency


def _services_mounting(view: SwarmView, catalog: Catalog, name: str, node_id: str) -> Iterator[Service]:
    for service in view.services_mounting(name):
        spec = service.spec
        if ONE_OFF.is_set(spec.labels) or BACKUP_COMMAND.is_set(spec.labels):
            continue
        slots = [slot for slot in planned_slots(service) if name in mounted_data(spec, service.id, slot)]
        if any(catalog.node_id(spec.name, slot, name) in ("", node_id) for slot in slots):
            yield service


def _most_careful(consistencies: Iterable[str]) -> str:
    return max(consistencies, key=_CONSISTENCIES.index)
