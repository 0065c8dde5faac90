"""What is backed up: the data of services, and the swarm's state.

Each slot asks for a backup of what it writes to, with the labels of its service or else those of the swarm. Slots that
share volumes then get one backup (`grouping.py`).
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from posixpath import normpath
from typing import Protocol

from shoal.core.confinement import UNCONFINED, Confinement
from shoal.core.data.backups.grouping import Wish, joined
from shoal.core.data.backups.mount_labels import SkippedVolumes
from shoal.core.data.backups.repository import parse_repository
from shoal.core.data.backups.settings import CHECK_FILES, BackupSettings, asks_for_backup, backup_settings
from shoal.core.data.backups.subject import SWARM, Subject
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.inventory import Entry, Inventory
from shoal.core.data.volumes.kinds import VolumeKinds
from shoal.core.data.volumes.named_storage import drivers_of_shared
from shoal.core.services.data_sources import (
    driver_of,
    has_own_backup,
    has_slots,
    is_folder,
    is_listed_in,
    keeps_data,
    outermost,
    planned_slots,
    read_volumes,
    sources_of,
    writes_data,
    written_mounts,
)
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.settings.service import (
    BACKUP_CHECK,
    BACKUP_EXTERNAL,
    BACKUP_KEEP,
    BACKUP_REPOSITORY,
    BACKUP_SCHEDULE,
    BACKUP_SETTINGS,
    BACKUP_SKIP,
    ONE_OFF,
)
from shoal.core.settings.swarm import BACKUP_ALL, SWARM_REPOSITORY
from shoal.core.versions import is_upgraded
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument, NotFound
from shoal.model.backups import BACKUPS, SAVED_DATA, Repository
from shoal.model.base import replace
from shoal.model.objects import Secret, Service
from shoal.model.volumes.kinds import VolumeKind

# of a swarm that names no schedule
DEFAULT_SCHEDULE = "0 3 * * *"


class SecretsView(SwarmView, Protocol):
    """Also finds secrets."""

    def by_name(self, kind: type[Secret], name: str) -> Secret | None:
        """Return a secret by its name."""


def subjects(
    view: SwarmView, confinement: Confinement = UNCONFINED, changed: Service | None = None
) -> Iterator[Subject]:
    """Yield all that is backed up; or that would be if the service `changed` were stored."""
    cluster, homes = view.cluster(), Homes(view)
    if cluster is not None and (settings := _stored(_swarm_defaults(view) | cluster.spec.labels)) is not None:
        yield Subject(settings=settings)
    services = {service.spec.name: service for service in (*view.services(), *filter(None, [changed]))}
    skipped, wishes = SkippedVolumes(homes.catalog), []
    for _, service in sorted(services.items()):
        with confinement.to(service.id):
            skipped.add_those_of(service)
            wishes += list(_wishes_of(view, homes, service))
    dumps = [wish for wish in wishes if wish.subject.settings.command]
    yield from (wish.subject for wish in dumps)
    dumped = {(name, wish.node_id) for wish in dumps for name in wish.subject.saved_volumes}
    of_files = []
    for wish in (wish for wish in wishes if not wish.subject.settings.command):
        volumes = [name for name in wish.subject.volumes if not skipped.has(name, wish.node_id)]
        if not wish.is_stated:
            volumes = [name for name in volumes if (name, wish.node_id) not in dumped]
        if volumes:
            of_files.append(Wish(replace(wish.subject, volumes=tuple(volumes)), wish.service, wish.node_id))
    yield from joined(view, homes.catalog, of_files)


def _wishes_of(view: SwarmView, homes: Homes, service: Service) -> Iterator[Wish]:
    for own in subjects_of(view, service, homes):
        subject = own if own.writers else _with_writers(homes, own)
        node_id = subject.node_id(homes.catalog)
        # a slot that has never run has nothing to save, unless somebody has asked for its backup in particular
        if node_id or has_own_backup(service.spec) or BACKUPS.get(view, subject.key) is not None:
            yield Wish(subject, service, node_id)


def _with_writers(homes: Homes, subject: Subject) -> Subject:
    """Complete the backup of a service that only reads: the bindings of others say where the data is."""
    services = (service for name in subject.volumes for service in homes.writers_of(name))
    writers = dict.fromkeys((service.spec.name, planned_slots(service)[0]) for service in services)
    return replace(subject, volumes=tuple(filter(homes.writers_of, subject.volumes)), writers=tuple(writers))


def subjects_of(view: SwarmView, service: Service, homes: Homes | None = None) -> Iterator[Subject]:
    """Yield the backups that a service's slots ask for, whatever other services do. It need not be stored yet."""
    spec = service.spec
    has_data = keeps_data(spec) if has_slots(spec) else writes_data(spec)
    is_covered = bool(_swarm_defaults(view)) and has_data and not BACKUP_EXTERNAL.is_set(spec.labels)
    if not (is_covered or asks_for_backup(spec.labels)) or ONE_OFF.is_set(spec.labels):
        return
    settings = _stored(with_defaults(view, spec.labels))
    if settings is None:
        return
    # a rehearsal would do a job's work again, and a global service often needs its host
    is_left_alone = is_meant_to_end(service) or not has_slots(spec)
    if is_left_alone and not settings.command and not BACKUP_CHECK.is_set(spec.labels):
        settings = replace(settings, check=CHECK_FILES)
    inventory = Inventory(view, homes)
    entries = [entry for entry in inventory.of_service(service) if _is_readable(view, entry)]
    if not has_slots(spec):
        yield from _subjects_of_nodes(view, inventory.homes, service, entries, settings)
        return
    for slot in planned_slots(service):
        yield from _subjects_of_slot(view, service, slot, [each for each in entries if each.slot == slot], settings)


def _subjects_of_nodes(
    view: SwarmView, homes: Homes, service: Service, entries: list[Entry], settings: BackupSettings
) -> Iterator[Subject]:
    """Each node's data of a global service is saved by itself. A new host ages out no snapshots of a lost one."""
    spec = service.spec
    wanted = [entry for entry in entries if not is_listed_in(BACKUP_SKIP, spec, entry.mount)]
    for node in view.nodes():
        names = (entry.name for entry in wanted if entry.node_id == node.id)
        if volumes := outermost(name for name in names if homes.catalog.has_written(service.id, name, node.id)):
            slot = zlib.crc32(node.id.encode())
            writers = ((spec.name, slot),)
            yield Subject(settings=settings, service=service, slot=slot, volumes=volumes, writers=writers, node=node)


def _subjects_of_slot(
    view: SwarmView, service: Service, slot: int, entries: list[Entry], settings: BackupSettings
) -> Iterator[Subject]:
    spec = service.spec
    # a service with a home also saves the volumes that it only reads there
    read = (source.name for source in sources_of(spec, service.id, slot) if source.is_plain and source.is_volume)
    names = list(dict.fromkeys((*(entry.name for entry in entries), *read)))
    subject = Subject(settings=settings, service=service, slot=slot, writers=((spec.name, slot),))
    if settings.command:
        dumped, names = _divided_by_dump(view, names)
        yield replace(subject, volumes=dumped)
        # the service's check is for the database, which these files don't have
        of_files = replace(settings, command="", load_command="", check=CHECK_FILES)
        subject = replace(subject, settings=of_files, is_beside_dump=True)
    elif not names and asks_for_backup(spec.labels):
        names, subject = read_volumes(spec, service.id, slot), replace(subject, writers=())
    mounts = written_mounts(spec, service.id, slot)
    skipped = {name for name, mount in mounts.items() if is_listed_in(BACKUP_SKIP, spec, mount)}
    kept = outermost(name for name in names if normpath(name) not in skipped)
    on_shared_storage = drivers_of_shared(view, spec, slot)
    if volumes := tuple(name for name in kept if name not in on_shared_storage):
        yield replace(subject, volumes=volumes)


def _is_readable(view: SwarmView, entry: Entry) -> bool:
    """A node of 0.9 would fail the whole backup because of a volume that shows a folder."""
    return entry.is_readable and (not driver_of(entry.mount).options or is_upgraded(view, since="0.10"))


def _divided_by_dump(view: SwarmView, names: list[str]) -> tuple[tuple[str, ...], list[str]]:
    """Return the volumes that may have the database, the likeliest first, and those to save as files."""
    if len(names) <= 1:
        return tuple(names), []
    kinds = VolumeKinds(view)
    of_database = [name for name in names if kinds.of(name).kind == VolumeKind.DATABASE]
    candidates = outermost([name for name in names if not is_folder(name)] or names)
    dumped = tuple(sorted(candidates, key=lambda name: (name not in of_database, not kinds.of(name).is_certain)))
    return dumped, [name for name in names if name != dumped[0] and name not in of_database]


def saves_all_data(view: SwarmView) -> bool:
    return bool(_swarm_defaults(view))


def _swarm_defaults(view: SwarmView) -> dict[str, str]:
    """Return the labels that the swarm gives to every service; none without a repository."""
    cluster = view.cluster()
    labels = cluster.spec.labels if cluster is not None else {}
    if not SWARM_REPOSITORY.is_set(labels) or not BACKUP_ALL.of(labels):
        return {}
    given = {setting.label: setting.text(labels) for setting in BACKUP_SETTINGS if setting.is_set(labels)}
    return {BACKUP_SCHEDULE.label: DEFAULT_SCHEDULE} | given


def with_defaults(view: SwarmView, labels: dict[str, str]) -> dict[str, str]:
    defaults = _swarm_defaults(view)
    if BACKUP_REPOSITORY.is_set(labels):
        # a shorter retention of the swarm's must not remove the snapshots that the service has
        defaults = BACKUP_KEEP.removed_from(defaults)
    return defaults | labels


def subjects_meant_by(view: SwarmView, name: str) -> list[Subject]:
    """Return the backups that save a volume, or `SWARM`; without any, the dumps that may have its data."""
    named = [subject for subject in subjects(view) if subject.is_named(name)]
    return [subject for subject in named if name in (*subject.names, *subject.saved_volumes)] or named


def subjects_named(view: SwarmView, name: str) -> list[Subject]:
    """Like `subjects_meant_by`. Raises NotFound if there are none."""
    found = subjects_meant_by(view, name)
    if not found and name == SWARM:
        raise NotFound("the swarm has no repository: shoal swarm update --backup-repository SECRET")
    if not found:
        raise NotFound(f"no service backs up a volume {name}: shoal swarm update --backup-repository SECRET")
    return found


def repository_for(view: SwarmView, volume: str) -> str:
    """Return the secret of a volume's repository, or of the only one that the swarm uses. Raises InvalidArgument."""
    own = subjects_meant_by(view, volume)
    chosen = [subject for subject in own if subject.service and asks_for_backup(subject.service.spec.labels)]
    saved = SAVED_DATA.get(view, volume)
    secrets = (
        {subject.settings.repository for subject in chosen or own}
        or {copy.repository for copy in (saved.copies if saved else ()) if copy.repository}
        or {subject.settings.repository for subject in subjects(view)}
    )
    if len(secrets) != 1:
        raise InvalidArgument("name the secret that describes the repository: --repository SECRET")
    return secrets.pop()


def _stored(labels: dict[str, str]) -> BackupSettings | None:
    """Like `backup_settings`, for labels that can no longer be refused. Invalid ones count as none."""
    try:
        return backup_settings(labels)
    except InvalidArgument:
        # earlier versions let the swarm have any label
        return None


def find_repository(view: SecretsView, name: str) -> Repository:
    """Return the repository that a secret describes. Raises InvalidArgument."""
    secret = view.by_name(Secret, name)
    if secret is None:
        raise InvalidArgument(
            f"the secret {name}, which should describe the repository of backups, does not exist: "
            f"docker secret create {name} FILE"
        )
    return parse_repository(secret.spec.data, f"secret {name}")
