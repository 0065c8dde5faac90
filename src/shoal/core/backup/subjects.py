"""What is backed up: each slot of a service with the labels, and the swarm's state."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol

from shoal.core.backup.repository import parse_repository
from shoal.core.backup.settings import BackupSettings, backup_settings
from shoal.core.cluster.feature_levels import check_swarm_has_level
from shoal.core.data.sources import sources_of
from shoal.core.services.defaults import is_replicated, wanted_replicas
from shoal.core.services.extensions import (
    BACKUP_COMMAND,
    BACKUP_CONSISTENCY,
    BACKUP_LABELS,
    BACKUP_REPOSITORY,
    RESTORE_LABELS,
)
from shoal.core.view import SwarmView
from shoal.errors import InvalidArgument, NotFound
from shoal.model.base import Struct
from shoal.model.data.backups import DUMP, FILES, STATE, Repository, Snapshot, slot_key
from shoal.model.objects import Secret, Service
from shoal.model.specs import ClusterSpec, ServiceSpec

# no service can have this name
SWARM = "(swarm)"


class SecretsView(SwarmView, Protocol):
    """Also finds secrets."""

    def by_name(self, kind: type[Secret], name: str) -> Secret | None:
        """Return a secret by its name."""


class Subject(Struct):
    """A slot, or without a service the swarm. `key` is that of its record."""

    settings: BackupSettings
    service: Service | None = None
    slot: int = 0

    @property
    def name(self) -> str:
        return self.service.spec.name if self.service is not None else SWARM

    @property
    def key(self) -> str:
        return slot_key(self.name, self.slot)

    @property
    def volumes(self) -> tuple[str, ...]:
        return () if self.service is None else _plain_volumes(self.service.spec, self.service.id, self.slot)

    @property
    def names(self) -> tuple[str, ...]:
        """The names of its snapshots. A dump has that of the first volume, or of the service if there is none."""
        return (self.volumes[:1] if self.settings.command else self.volumes) or (self.name,)

    @property
    def backup_command(self) -> str:
        """What a user types to back it up."""
        return f"shoal volume backup {self.names[0] if self.service is not None else '--swarm'}"

    def snapshots(self, run: str) -> tuple[Snapshot, ...]:
        """Return the snapshots that one backup makes."""
        kind = STATE if self.service is None else DUMP if self.settings.command else FILES
        return tuple(
            Snapshot(kind=kind, volume=name, service_name=self.name, slot=self.slot, run=run) for name in self.names
        )


def subjects(view: SwarmView) -> Iterator[Subject]:
    """Yield all that is backed up."""
    cluster = view.cluster()
    if cluster is not None and (settings := _stored(cluster.spec.labels)) is not None:
        yield Subject(settings=settings)
    for service in view.services():
        yield from subjects_of(view, service)


def subjects_of(_view: SwarmView, service: Service) -> Iterator[Subject]:
    """Yield the slots of a service that are backed up. It need not be stored yet."""
    if (settings := _stored(service.spec.labels)) is not None:
        # a service that is scaled to zero still has its data
        for slot in range(1, max(wanted_replicas(service), 1) + 1):
            yield Subject(settings=settings, service=service, slot=slot)


def subjects_named(view: SwarmView, name: str) -> list[Subject]:
    """Return what is backed up under the name of a volume, or as `SWARM`. Raises NotFound."""
    found = [subject for subject in subjects(view) if name in (*subject.names, *subject.volumes)]
    if not found and name == SWARM:
        raise NotFound("the swarm has no repository: shoal swarm update --backup-repository SECRET")
    if not found:
        raise NotFound(f"no service backs up a volume {name}: shoal service update --backup-repository SECRET SERVICE")
    return found


def repository_for(view: SwarmView, volume: str) -> str:
    """Return the secret of a volume's repository, or of the only one that the swarm uses. Raises InvalidArgument."""
    every = list(subjects(view))
    own = [subject for subject in every if volume in (*subject.names, *subject.volumes)]
    secrets = {subject.settings.repository for subject in own or every}
    if len(secrets) != 1:
        raise InvalidArgument("name the secret that describes the repository: --repository SECRET")
    return secrets.pop()


def _stored(labels: dict[str, str]) -> BackupSettings | None:
    try:
        return backup_settings(labels)
    except InvalidArgument:
        # earlier releases let the swarm have any label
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
    settings = backup_settings(spec.labels)
    if settings is None:
        return
    if not is_replicated(spec):
        raise InvalidArgument(
            f"service label {BACKUP_REPOSITORY}: only replicated services are backed up, no jobs or global services"
        )
    if not settings.command and not _plain_volumes(spec, "", 1):
        raise InvalidArgument(
            f"service label {BACKUP_REPOSITORY}: the service writes to no named local volume without options, "
            f"and other mounts aren't backed up: give it such a volume, or set {BACKUP_COMMAND}"
        )
    find_repository(view, settings.repository)


def password_warnings(view: SecretsView, spec: ServiceSpec) -> list[str]:
    """Warn of an ambiguous password. Only the first backup can refuse it, since its repository may exist already."""
    try:
        return list(filter(None, [find_repository(view, spec.labels[BACKUP_REPOSITORY]).ambiguity]))
    except (KeyError, InvalidArgument):
        return []


def check_swarm_backups(view: SecretsView, spec: ClusterSpec, before: ClusterSpec) -> None:
    """Refuse new labels with which the swarm's state couldn't be backed up. Raises InvalidArgument."""
    if all(spec.labels.get(label) == before.labels.get(label) for label in BACKUP_LABELS):
        return
    for label in (BACKUP_COMMAND, BACKUP_CONSISTENCY, *RESTORE_LABELS):
        if label in spec.labels:
            raise InvalidArgument(f"swarm label {label} is for services only: remove it")
    if (settings := backup_settings(spec.labels, "swarm")) is not None:
        check_swarm_has_level(f"swarm label {BACKUP_REPOSITORY}", view.cluster(), view.nodes())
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


def _plain_volumes(spec: ServiceSpec, service_id: str, slot: int) -> tuple[str, ...]:
    found = sources_of(spec, service_id, slot)
    return tuple(dict.fromkeys(each.name for each in found if each.is_plain and each.is_volume))
