"""What users have said about the worth of a volume or folder.

An empty directory is a disaster for a database, and normal for a cache. A node can't tell the two apart, so labels and
`shoal volume accept` decide. For example, a volume is precious once its service has a backup of its own.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum, auto

from shoal.core.services.data_sources import has_own_backup, is_listed_in, planned_slots, writable_sources
from shoal.core.settings.service import BACKUP_SKIP, ONE_OFF, QUORUM, REPLACEABLE, STATEFUL
from shoal.core.view import SwarmView
from shoal.model.containers.spec import Mount
from shoal.model.objects import Service
from shoal.model.volumes.records import REPLACEABLE_DATA


class Care(IntEnum):
    # whatever is there counts as the data
    REPLACEABLE = auto()
    # another directory with files may take its place, as after a build
    REBUILT = auto()
    ORDINARY = auto()
    # no task starts on it after it has become empty
    PRECIOUS = auto()


def care_for(view: SwarmView, source: str, services: Iterable[Service]) -> Care:
    """If the services that write there disagree, the most careful one counts."""
    acceptance = REPLACEABLE_DATA.get(view, source)
    if acceptance is not None and not acceptance.only_rebuilds:
        return Care.REPLACEABLE
    stated = (_stated_care(service, source) for service in services if not ONE_OFF.is_set(service.spec.labels))
    care = max(filter(None, stated), default=Care.ORDINARY)
    if acceptance is not None and care == Care.ORDINARY:
        return Care.REBUILT
    return care


def _stated_care(service: Service, source: str) -> Care | None:
    """Return what a service's labels say about a source; None if it doesn't write there."""
    spec, mount = service.spec, _writable_mount(service, source)
    if mount is None:
        return None
    if is_listed_in(REPLACEABLE, spec, mount):
        return Care.REPLACEABLE
    is_saved = has_own_backup(spec) and not is_listed_in(BACKUP_SKIP, spec, mount)
    if STATEFUL.of(spec.labels) or QUORUM.of(spec.labels) or is_saved:
        return Care.PRECIOUS
    return Care.ORDINARY


def _writable_mount(service: Service, name: str) -> Mount | None:
    for slot in planned_slots(service):
        for source, mount in writable_sources(service.spec, service.id, slot):
            if source.name == name:
                return mount
    return None
