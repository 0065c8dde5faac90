"""Finds the schedules that this manager can't read, so that nothing happens at their times.

They were valid when they were written, but perhaps on a host that knows more time zones, or for another version.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial

from shoal.core.images import auto_update
from shoal.core.services.cron import cron_settings, parse_schedule
from shoal.core.settings.service import (
    AUTO_UPDATE,
    BACKUP_REHEARSE,
    BACKUP_REPOSITORY,
    BACKUP_SCHEDULE,
    CRON_ENABLE,
    SCHEDULE,
)
from shoal.core.settings.setting import Setting
from shoal.core.settings.swarm import SWARM_SCHEDULE
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.findings import causes
from shoal.model.objects import Service
from shoal.model.status.finding import Finding

_LABELS = frozenset(setting.label for setting in (SCHEDULE, CRON_ENABLE, AUTO_UPDATE, BACKUP_SCHEDULE, BACKUP_REHEARSE))


def schedule_findings(service: Service) -> Iterator[Finding]:
    labels = service.spec.labels
    if _LABELS.isdisjoint(labels):
        return
    readers: dict[str, Callable[[Mapping[str, str]], object]] = {
        "runs": cron_settings,
        "automatic updates": auto_update.parse_schedule,
        "backups": _read_backup_schedules,
    }
    for what, read in readers.items():
        if why := _problem(partial(read, labels)):
            yield causes.UNREADABLE_SCHEDULE.about(service, what=what, owner=f"service {service.spec.name}", why=why)


def swarm_schedule_findings(view: SwarmView) -> Iterator[Finding]:
    cluster = view.cluster()
    labels = cluster.spec.labels if cluster is not None else {}
    if BACKUP_REPOSITORY.is_set(labels) and (
        why := _problem(partial(_read_backup_schedules, labels, (SWARM_SCHEDULE,)))
    ):
        yield causes.UNREADABLE_SCHEDULE.about("swarm", what="backups", owner="the swarm", why=why)


def _read_backup_schedules(
    labels: Mapping[str, str], settings: Iterable[Setting[str]] = (BACKUP_SCHEDULE, BACKUP_REHEARSE)
) -> None:
    for setting in settings:
        if _has_schedule(setting, labels):
            parse_schedule(setting.of(labels), labels, setting.subject)


def _has_schedule(setting: Setting[str], labels: Mapping[str, str]) -> bool:
    return not setting.is_default(labels) and setting.of(labels) != "never"


def _problem(read: Callable[[], object]) -> str:
    try:
        read()
    except InvalidArgument as error:
        return error.message
    return ""
