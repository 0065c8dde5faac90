"""Refuses the settings and secrets with which no backup could succeed, and warns of doubtful ones."""

from __future__ import annotations

from shoal.core.data.backups.recipe_keys import check_swarm_key
from shoal.core.data.backups.repository import parse_repository
from shoal.core.data.backups.settings import asks_for_backup, backup_settings
from shoal.core.data.backups.subjects import SecretsView, find_repository, subjects, subjects_of, with_defaults
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.named_storage import drivers_of_shared
from shoal.core.services.cron import parse_schedule
from shoal.core.services.data_sources import (
    all_mounts,
    has_one_slot,
    has_own_backup,
    has_slots,
    is_listed_in,
    read_volumes,
    sources_of,
    writes_data,
    written_mounts,
)
from shoal.core.services.defaults import is_replicated
from shoal.core.settings import values
from shoal.core.settings.service import (
    BACKUP_COMMAND,
    BACKUP_KEEP,
    BACKUP_REPOSITORY,
    BACKUP_SCHEDULE,
    BACKUP_SETTINGS,
    BACKUP_SKIP,
)
from shoal.core.settings.swarm import BACKUP_ALL, SWARM_KEEP, SWARM_REPOSITORY, SWARM_SCHEDULE
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument
from shoal.model.objects import Secret, Service
from shoal.model.specs import ClusterSpec, ServiceSpec


def check_service_backups(view: SecretsView, spec: ServiceSpec) -> None:
    """Refuse labels with which no backup could succeed. Raises InvalidArgument."""
    try:
        values.mounts(BACKUP_SKIP.text(spec.labels))
    except ValueError as error:
        raise BACKUP_SKIP.refusal(str(error)) from None
    if not asks_for_backup(spec.labels) or (settings := backup_settings(with_defaults(view, spec.labels))) is None:
        return
    if settings.command and not is_replicated(spec):
        raise BACKUP_COMMAND.refusal("a dump needs a replicated service: back up the files instead")
    if not settings.command and not _mounts_data(view, spec):
        raise BACKUP_REPOSITORY.refusal(
            f"the service writes to no named local volume without options "
            f"and to no folder, and other mounts aren't backed up: give it one, or set {BACKUP_COMMAND}"
        )
    _check_has_local_data(view, spec)
    find_repository(view, settings.repository)


def _mounts_data(view: SwarmView, spec: ServiceSpec) -> bool:
    """Whether a service writes to something that a backup can read, or reads a volume that another writes to."""
    # only its node can tell whether the image of a single replica has a volume
    may_keep_volume = has_slots(spec) and has_one_slot(spec) and not any(mount.source for mount in all_mounts(spec))
    has_own = any(source.can_be_saved for source in sources_of(spec, "", 1))
    if may_keep_volume or has_own or (not has_slots(spec) and writes_data(spec)):
        return True
    return any(map(Homes(view).writers_of, read_volumes(spec, "", 1)))


def _check_has_local_data(view: SwarmView, spec: ServiceSpec) -> None:
    """A service that is stored with such labels only gets a warning, so that it can still be updated."""
    unreadable, stored = _unreadable_volumes(view, spec), view.service_named(spec.name)
    if not unreadable or (stored is not None and _unreadable_volumes(view, stored.spec)):
        return
    if not any(subjects_of(view, Service(id="", spec=spec))):
        raise BACKUP_REPOSITORY.refusal(_shared_storage_text(unreadable[0]))


def shared_storage_warnings(view: SwarmView, spec: ServiceSpec) -> list[str]:
    return [f"service {spec.name}: {_shared_storage_text(name)}" for name in _unreadable_volumes(view, spec)]


def _unreadable_volumes(view: SwarmView, spec: ServiceSpec) -> list[str]:
    """Return the external volumes on shared storage whose files a service's own labels ask to save."""
    if not has_own_backup(spec) or BACKUP_COMMAND.is_set(spec.labels):
        return []
    shared, written = drivers_of_shared(view, spec), written_mounts(spec, "", 1)
    return [name for name, mount in written.items() if name in shared and not is_listed_in(BACKUP_SKIP, spec, mount)]


def _shared_storage_text(volume: str) -> str:
    return (
        f"volume {volume} is on shared storage, which backups don't read: set {BACKUP_COMMAND}, "
        f"or back it up by other means and list it in {BACKUP_SKIP}"
    )


def password_warnings(view: SecretsView, spec: ServiceSpec) -> list[str]:
    """Warn of an ambiguous password. Only the first backup can refuse it, since its repository may exist already."""
    if not BACKUP_REPOSITORY.is_set(spec.labels):
        return []
    try:
        return list(filter(None, [find_repository(view, BACKUP_REPOSITORY.of(spec.labels)).ambiguity]))
    except InvalidArgument:
        return []


def check_swarm_backups(view: SecretsView, spec: ClusterSpec, before: ClusterSpec) -> None:
    """Refuse new labels with which the swarm's state couldn't be backed up. Raises InvalidArgument."""
    labels = [setting.label for setting in (*BACKUP_SETTINGS, BACKUP_ALL)]
    if all(spec.labels.get(label) == before.labels.get(label) for label in labels):
        return
    is_all_asked_for = BACKUP_ALL.parse(spec.labels) and BACKUP_ALL.is_set(spec.labels)
    is_new = not BACKUP_ALL.is_set(before.labels)
    if is_all_asked_for and is_new and not SWARM_REPOSITORY.is_set(spec.labels):
        raise InvalidArgument(f"{BACKUP_ALL.subject} needs --backup-repository SECRET")
    for setting in BACKUP_SETTINGS:
        if setting.is_set(spec.labels) and setting not in (BACKUP_REPOSITORY, BACKUP_SCHEDULE, BACKUP_KEEP):
            raise InvalidArgument(f"swarm label {setting} is for services only: remove it")
    for own in (SWARM_SCHEDULE, SWARM_KEEP):
        if not own.is_default(spec.labels) and not SWARM_REPOSITORY.is_set(spec.labels):
            remedy = "the name of a secret with RESTIC_REPOSITORY and RESTIC_PASSWORD"
            raise InvalidArgument(f"{own.subject} needs {SWARM_REPOSITORY}: {remedy}")
    if SWARM_SCHEDULE.is_set(spec.labels):
        parse_schedule(SWARM_SCHEDULE.of(spec.labels), spec.labels, SWARM_SCHEDULE.subject)
    SWARM_KEEP.parse(spec.labels)
    settings = backup_settings(spec.labels)
    if settings is not None:
        find_repository(view, settings.repository)
    check_swarm_key(view, spec.labels)


def check_repository_secret(view: SecretsView, secret: object, data: bytes | None) -> None:
    """Refuse new data with which backups would fail; None: the secret is to be removed. Raises InvalidArgument."""
    for subject in subjects(view):
        name = subject.settings.repository
        if view.by_name(Secret, name) is not secret:
            continue
        if data is None:
            user = f"service {subject.name}" if subject.service is not None else "the swarm"
            raise InvalidArgument(f"secret '{name}' is in use for the backups of {user}: give that another one first")
        parse_repository(data, f"secret {name}")
