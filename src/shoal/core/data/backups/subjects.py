"""What is backed up: each slot of a service with the labels, and the swarm's state.

Each of these is a *subject*, with a record of its own. With `--backup-all`, so is every replicated service with data.
If `app` and `worker` then share `uploads`, only `app` saves it: services with their own labels come first, and then the
order is by name.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from posixpath import normpath
from typing import Protocol

from shoal.core.confinement import UNCONFINED, Confinement, may_hold
from shoal.core.data.backups.repository import parse_repository
from shoal.core.data.backups.settings import BackupSettings, backup_settings
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.named_storage import drivers_of_shared
from shoal.core.data.volumes.one_copy import keeps_one_copy
from shoal.core.services.cron import parse_schedule
from shoal.core.services.data_sources import (
    all_mounts,
    has_one_slot,
    has_own_backup,
    is_folder,
    is_listed_in,
    keeps_data,
    mounted_data,
    outermost,
    planned_slots,
    sources_of,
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
from shoal.errors import InvalidArgument, NotFound
from shoal.model.backups import BACKUPS, DUMP, FILES, STATE, Repository, Snapshot, slot_key
from shoal.model.base import Struct, replace
from shoal.model.objects import Secret, Service
from shoal.model.specs import ClusterSpec, ServiceSpec

# no service can have this name
SWARM = "(swarm)"
# of a swarm that backs up all data and names no schedule
DEFAULT_SCHEDULE = "0 3 * * *"


class SecretsView(SwarmView, Protocol):
    """Also finds secrets."""

    def by_name(self, kind: type[Secret], name: str) -> Secret | None:
        """Return a secret by its name."""


class Subject(Struct):
    """A slot, or without a service the swarm. `key` is that of its record. `omitted`: what this backup leaves out.

    `on_shared_storage`: external volumes whose files no backup can read.
    """

    settings: BackupSettings
    service: Service | None = None
    slot: int = 0
    omitted: tuple[str, ...] = ()
    on_shared_storage: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return self.service.spec.name if self.service is not None else SWARM

    @property
    def key(self) -> str:
        return slot_key(self.name, self.slot)

    @property
    def volumes(self) -> tuple[str, ...]:
        """Its volumes, and then the paths of its folders; for a dump, those that may have the database."""
        if self.service is None:
            return ()
        spec, service_id = self.service.spec, self.service.id
        own = [source.name for source in sources_of(spec, service_id, self.slot) if source.is_portable]
        written = mounted_data(spec, service_id, self.slot, written=True)
        names = [name for name in own if name in written or not is_folder(name)]
        if self.settings.command:
            return outermost([name for name in names if not is_folder(name)] or names)
        skipped = {
            name
            for name, mount in written_mounts(spec, service_id, self.slot).items()
            if is_listed_in(BACKUP_SKIP, spec, mount)
        }
        kept = outermost(name for name in names if normpath(name) not in skipped)
        return tuple(name for name in kept if name not in (*self.omitted, *self.on_shared_storage))

    @property
    def names(self) -> tuple[str, ...]:
        """The names of its snapshots. A dump has that of the first volume, or of the service if there is none."""
        volumes = self.volumes
        if not self.settings.command:
            return volumes or (self.name,)
        if volumes and not is_folder(volumes[0]):
            return (volumes[0],)
        return (self.name,)

    @property
    def saved_volumes(self) -> tuple[str, ...]:
        """Those that count as backed up: a dump stands for the first only."""
        return self.volumes[:1] if self.settings.command else self.volumes

    def is_named(self, name: str) -> bool:
        """Whether a user means this backup by the name of a snapshot, a volume or a folder."""
        return name in (*self.names, *self.volumes)

    @property
    def backup_command(self) -> str:
        """What a user types to back it up."""
        if self.service is None:
            return "shoal volume backup --swarm"
        return f"shoal volume backup {shlex.quote(self.names[0])}"

    def snapshots(self, run: str) -> tuple[Snapshot, ...]:
        """Return the snapshots that one backup makes."""
        if self.service is None:
            kind = STATE
        elif self.settings.command:
            kind = DUMP
        else:
            kind = FILES
        return tuple(
            Snapshot(kind=kind, volume=name, service_name=self.name, slot=self.slot, run=run) for name in self.names
        )


def subjects(view: SwarmView, confinement: Confinement = UNCONFINED) -> Iterator[Subject]:
    """Yield all that is backed up. Slots that share data save it once, unless several ask for that volume by labels."""
    cluster, homes = view.cluster(), Homes(view)
    if cluster is not None and (settings := _stored(_swarm_defaults(view) | cluster.spec.labels)) is not None:
        yield Subject(settings=settings)
    # the nodes on which earlier subjects save each volume; for a slot that hasn't run, any node will do
    saved: dict[str, set[str]] = {}
    for service in sorted(
        view.services(), key=lambda service: (not may_hold(has_own_backup, service.spec), service.spec.name)
    ):
        with confinement.to(service.id):
            yield from _unsaved_subjects(view, homes, service, saved)


def _unsaved_subjects(view: SwarmView, homes: Homes, service: Service, saved: dict[str, set[str]]) -> Iterator[Subject]:
    """Yield the slots of a service that have something left to save, and add their volumes to `saved`."""
    for subject in subjects_of(view, service):
        places = {name: homes.catalog.node_id(subject.name, subject.slot, name) for name in subject.volumes}
        is_default = not has_own_backup(service.spec)
        # a slot that has never run has nothing to save, and nobody has asked for its backup in particular
        if is_default and not any(places.values()) and BACKUPS.get(view, subject.key) is None:
            continue
        omitted = []
        for name, node_id in places.items():
            if node_id not in saved.get(name, ()):
                continue
            if is_default or _shares_with_first_slot(view, homes, service, subject.slot, name):
                omitted.append(name)
        for name in subject.saved_volumes:
            saved.setdefault(name, {""}).add(places[name])
        if subject.settings.command or len(omitted) < len(places):
            yield replace(subject, omitted=tuple(omitted))


def _shares_with_first_slot(view: SwarmView, homes: Homes, service: Service, slot: int, source: str) -> bool:
    return slot > 1 and (is_folder(source) or keeps_one_copy(view, homes.catalog, service.spec))


def subjects_of(view: SwarmView, service: Service) -> Iterator[Subject]:
    """Yield the slots of a service that are backed up. It need not be stored yet."""
    spec = service.spec
    may_have_data = has_own_backup(spec) or (bool(_swarm_defaults(view)) and keeps_data(spec))
    if not may_have_data or not is_replicated(spec):
        return
    settings = _stored(_with_defaults(view, spec.labels))
    if settings is None:
        return
    for slot in planned_slots(service):
        shared = tuple(drivers_of_shared(view, spec, slot))
        subject = Subject(settings=settings, service=service, slot=slot, on_shared_storage=shared)
        if subject.volumes or settings.command:
            yield subject


def _swarm_defaults(view: SwarmView) -> dict[str, str]:
    """Return the labels that `--backup-all` gives to every service; none without it."""
    cluster = view.cluster()
    labels = cluster.spec.labels if cluster is not None else {}
    if not BACKUP_ALL.of(labels):
        return {}
    given = {setting.label: setting.text(labels) for setting in BACKUP_SETTINGS if setting.is_set(labels)}
    return {BACKUP_SCHEDULE.label: DEFAULT_SCHEDULE} | given


def _with_defaults(view: SwarmView, labels: dict[str, str]) -> dict[str, str]:
    defaults = _swarm_defaults(view)
    if BACKUP_REPOSITORY.is_set(labels):
        # a shorter retention of the swarm's must not remove the snapshots that the service has
        defaults = BACKUP_KEEP.removed_from(defaults)
    return defaults | labels


def subjects_named(view: SwarmView, name: str) -> list[Subject]:
    """Return what is backed up under the name of a volume, or as `SWARM`. Raises NotFound."""
    found = [subject for subject in subjects(view) if subject.is_named(name)]
    if not found and name == SWARM:
        raise NotFound("the swarm has no repository: shoal swarm update --backup-repository SECRET")
    if not found:
        raise NotFound(f"no service backs up a volume {name}: shoal service update --backup-repository SECRET SERVICE")
    return found


def repository_for(view: SwarmView, volume: str) -> str:
    """Return the secret of a volume's repository, or of the only one that the swarm uses. Raises InvalidArgument."""
    every = list(subjects(view))
    own = [subject for subject in every if subject.is_named(volume)]
    secrets = {subject.settings.repository for subject in own or every}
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


def check_service_backups(view: SecretsView, spec: ServiceSpec) -> None:
    """Refuse labels with which no backup could succeed. Raises InvalidArgument."""
    try:
        values.mounts(BACKUP_SKIP.text(spec.labels))
    except ValueError as error:
        raise BACKUP_SKIP.refusal(str(error)) from None
    if not has_own_backup(spec) or (settings := backup_settings(_with_defaults(view, spec.labels))) is None:
        return
    if not is_replicated(spec):
        raise BACKUP_REPOSITORY.refusal("only replicated services are backed up, no jobs or global services")
    # only its node can tell whether the image of a single replica has a volume
    may_keep_volume = has_one_slot(spec) and not any(mount.source for mount in all_mounts(spec))
    has_data = may_keep_volume or any(source.is_portable for source in sources_of(spec, "", 1))
    if not settings.command and not has_data:
        raise BACKUP_REPOSITORY.refusal(
            f"the service writes to no named local volume without options "
            f"and to no folder, and other mounts aren't backed up: give it one, or set {BACKUP_COMMAND}"
        )
    _check_has_local_data(view, spec)
    find_repository(view, settings.repository)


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
    if all(setting.text(spec.labels) == setting.text(before.labels) for setting in (*BACKUP_SETTINGS, BACKUP_ALL)):
        return
    if BACKUP_ALL.parse(spec.labels) and not SWARM_REPOSITORY.is_set(spec.labels):
        raise InvalidArgument(
            f"{BACKUP_ALL.subject} needs --backup-repository SECRET: set that, or use --backup-all=false"
        )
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
