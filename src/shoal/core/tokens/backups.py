"""What a token may do about backups: ask for one of its own stack, but never cause a snapshot to be removed early."""

from __future__ import annotations

from collections.abc import Iterator

from shoal.core.cluster.recovery import holds_backups
from shoal.core.data.backups.retention import (
    counts_snapshots,
    earlier_retention,
    is_shorter,
    retention_of,
    retention_text,
)
from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import subjects_meant_by
from shoal.core.settings.service import BACKUP_KEEP, BACKUP_REPOSITORY, BACKUP_SCHEDULE
from shoal.core.settings.swarm import BACKUP_ALL, SWARM_KEEP, SWARM_REPOSITORY
from shoal.core.tokens.missing_rights import Need, Refused
from shoal.core.tokens.scope import TokenScope
from shoal.core.view import SwarmView
from shoal.errors import NotFound
from shoal.model.objects import Service
from shoal.model.specs import ServiceSpec


def retention_needs(view: SwarmView, spec: ServiceSpec) -> Iterator[Need]:
    """Yield the grant to remove snapshots, if writing this spec could cost some."""
    wanted = retention_of(view, Service(id="", spec=spec, spec_version=1))
    if wanted is None:
        return
    earlier = earlier_retention(view, spec.name, view.service_named(spec.name))
    least = earlier.keep if earlier is not None else _overridden_retention(view, spec)
    if is_shorter(wanted.keep, least):
        yield _to_remove_snapshots(f"Labels.{BACKUP_KEEP}", f"which keeps less than {retention_text(least)}")
    elif earlier is not None and counts_snapshots(wanted.keep) and wanted.schedule not in ("", earlier.schedule):
        yield _to_remove_snapshots(f"Labels.{BACKUP_SCHEDULE}", _pushes_out(wanted.keep))


def _overridden_retention(view: SwarmView, spec: ServiceSpec) -> tuple[str, ...]:
    """Return the swarm's retention if the service replaces it by its own, in the swarm's repository."""
    cluster = view.cluster()
    labels = cluster.spec.labels if cluster is not None else {}
    shares_repository = BACKUP_REPOSITORY.of(spec.labels).lower() in ("", SWARM_REPOSITORY.of(labels).lower())
    is_covered = SWARM_REPOSITORY.is_set(labels) and BACKUP_ALL.of(labels)
    overrides = is_covered and shares_repository and BACKUP_KEEP.is_set(spec.labels)
    return SWARM_KEEP.of(labels) if overrides else ()


def subjects_for_token(view: SwarmView, scope: TokenScope, name: str, accepts_new_repository: bool) -> list[Subject]:
    """Return what a token's request for the backup of a volume saves. Raises NotFound, Refused."""
    own = [each for each in subjects_meant_by(view, name) if scope.owns(each.service)]
    if not own:
        raise NotFound(f"no service of this token's stacks backs up a volume {name}: its name begins with STACK_")
    needs = [
        _to_remove_snapshots("another backup", _pushes_out(keep))
        for keep in sorted({each.settings.keep for each in own})
        if counts_snapshots(keep) and not scope.is_granted("label", BACKUP_KEEP.label)
    ]
    if accepts_new_repository:
        needs.append(Need("--new-repository", "", "that takes an admin token"))
    if holds_backups(view):
        # it would say that this swarm replaces the original, and start the backups of all stacks
        needs.append(Need("the first backup of a restored swarm", "", "that takes an admin token"))
    if needs:
        raise Refused(f"backup of {name}", needs)
    return own


def _pushes_out(keep: tuple[str, ...]) -> str:
    return f"which can push out snapshots because {BACKUP_KEEP}={retention_text(keep)} counts them instead of days"


def _to_remove_snapshots(field: str, reason: str) -> Need:
    return Need(field, "label", BACKUP_KEEP.label, reason)
