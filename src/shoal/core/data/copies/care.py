"""What users have said about the worth of a volume or folder."""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum, auto

from shoal.core.services.data_sources import has_own_backup, is_listed_in, planned_slots, writable_sources
from shoal.core.settings.service import BACKUP_SKIP, ONE_OFF, QUORUM, REPLACEABLE, STATEFUL
from shoal.core.view import SwarmView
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
    if (accepted := REPLACEABLE_DATA.get(view, source)) is not None and not accepted.only_rebuilds:
        return Care.REPLACEABLE
    stated = (_stated(each, source) for each in services if not ONE_OFF.is_set(each.spec.labels))
    care = max(filter(None, stated), default=Care.ORDINARY)
    return Care.REBUILT if accepted is not None and care == Care.ORDINARY else care


def _stated(service: Service, source: str) -> Care | None:
    spec = service.spec
    written = (each for slot in planned_slots(service) for each in writable_sources(spec, service.id, slot))
    if (mount := next((mount for each, mount in written if each.name == source), None)) is None:
        return None
    if is_listed_in(REPLACEABLE, spec, mount):
        return Care.REPLACEABLE
    is_saved = has_own_backup(spec) and not is_listed_in(BACKUP_SKIP, spec, mount)
    return Care.PRECIOUS if STATEFUL.of(spec.labels) or QUORUM.of(spec.labels) or is_saved else Care.ORDINARY
