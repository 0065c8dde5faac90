"""Joins the backups that single slots ask for into those that are made.

`web` writes to `uploads` and `static`, and `worker` to `uploads` and `exports`. Each needs its volumes from one moment,
so one backup saves all three. But if their labels name different repositories, schedules or retentions, each gets its
own backup. A slot without such labels needs none if another backup has all its volumes.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from shoal.core.data.backups.settings import asks_for_backup
from shoal.core.data.backups.subject import Subject
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.one_copy import keeps_one_copy
from shoal.core.services.data_sources import is_folder
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.settings.service import BACKUP_CHECK, BACKUP_REHEARSE
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Service


@dataclass
class Wish:
    """The backup of one slot's own data. `node_id` is empty if that is on no node."""

    subject: Subject
    service: Service
    node_id: str

    @property
    def is_stated(self) -> bool:
        return asks_for_backup(self.service.spec.labels)

    @property
    def rank(self) -> tuple[bool | str | int, ...]:
        """The lowest leads a backup: the slot whose image proves the most in a rehearsal."""
        has_check = BACKUP_CHECK.is_set(self.service.spec.labels)
        is_job = is_meant_to_end(self.service)
        subject, is_global = self.subject, self.subject.node is not None
        return not self.node_id, not self.is_stated, is_global, not has_check, is_job, subject.name, subject.slot


@dataclass(eq=False)
class _Group:
    """The first of its wishes leads."""

    wishes: list[Wish]
    volumes: set[str]

    def serves(self, wish: Wish) -> bool:
        """Whether it leaves nothing of a wish to be done."""
        return self.volumes.issuperset(wish.subject.volumes) and (not wish.is_stated or self.saves_like(wish))

    def saves_like(self, wish: Wish) -> bool:
        return self.wishes[0].subject.settings.saves_like(wish.subject.settings)


def joined(view: SwarmView, catalog: Catalog, wishes: list[Wish]) -> Iterator[Subject]:
    """Yield the backups of files that fulfil these wishes."""
    groups: dict[_Group, None] = {}
    by_volume: dict[str, list[_Group]] = {}
    for wish in sorted(wishes, key=lambda wish: wish.rank):
        others = dict.fromkeys(group for name in wish.subject.volumes for group in by_volume.get(name, ()))
        sharing = [group for group in others if group in groups and _may_share(view, catalog, wish, group)]
        if (serving := next((group for group in sharing if group.serves(wish)), None)) is not None:
            serving.wishes.append(wish)
            continue
        new = _Group([wish], set(wish.subject.volumes))
        # data that is nowhere yet would make the backup of the others fail
        for group in (group for group in sharing if wish.node_id and group.saves_like(wish)):
            new = _Group(sorted((*group.wishes, *new.wishes), key=lambda each: each.rank), group.volumes | new.volumes)
            del groups[group]
        groups[new] = None
        for name in new.volumes:
            by_volume.setdefault(name, []).append(new)
    return (_subject_of(catalog, group) for group in groups)


def _may_share(view: SwarmView, catalog: Catalog, wish: Wish, group: _Group) -> bool:
    """Whether a slot means the same data as a group by a name that both use."""
    if wish.node_id:
        return wish.node_id == group.wishes[0].node_id
    has_only_folders = all(map(is_folder, wish.subject.volumes))
    return wish.subject.slot <= 1 or has_only_folders or keeps_one_copy(view, catalog, wish.service.spec)


def _subject_of(catalog: Catalog, group: _Group) -> Subject:
    lead, subjects = group.wishes[0].subject, [wish.subject for wish in group.wishes]
    writers = tuple(dict.fromkeys(writer for subject in subjects for writer in subject.writers))
    # a job gets a new volume only with its next run
    existing = (name for subject in subjects[1:] for name in subject.volumes if subject.node_of(catalog, name))
    rehearsed = next(
        (wish.subject for wish in group.wishes if BACKUP_REHEARSE.is_set(wish.service.spec.labels)), lead
    ).settings
    settings = replace(
        lead.settings, rehearsal_schedule=rehearsed.rehearsal_schedule, rehearses_weekly=rehearsed.rehearses_weekly
    )
    node = next(filter(None, (subject.node for subject in subjects)), None)
    volumes = tuple(dict.fromkeys((*lead.volumes, *existing)))
    return replace(lead, settings=settings, volumes=volumes, writers=writers, node=node)
