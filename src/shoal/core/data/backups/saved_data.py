"""What has been saved and proven of each volume and folder, whichever services mount it.

The record is written with the result of a backup or a rehearsal, and lasts as long as the data. It has one entry for
each copy, repository and kind of snapshot, since replicas may each have a volume of one name.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from shoal.core.data.backups.subject import Subject
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.last_backup import is_of_copy, saved_copies
from shoal.core.view import SwarmView
from shoal.model.actions import Action
from shoal.model.backups import DUMP, SAVED_DATA, SavedCopy, SavedData, Snapshot
from shoal.model.base import replace


def saved_like(view: SwarmView, catalog: Catalog, subject: Subject) -> list[SavedCopy | None]:
    """Return for each volume of a backup what its repository has of it, whichever backup has put that there."""
    return [
        next((saved for saved in saved_copies(view, name) if _is_like(catalog, subject, name, saved)), None)
        for name in subject.saved_volumes
    ]


def with_snapshots(
    view: SwarmView, subject: Subject, snapshots: Sequence[Snapshot], repository_id: str
) -> dict[str, SavedData]:
    """Return the records after a backup, each with its new entry last. A proof holds within one repository."""
    catalog, records = Catalog(view), {}
    for name, snapshot in by_volume(subject, snapshots):
        node_id, kept, proven_at_ns = subject.node_of(catalog, name), [], 0
        for saved in saved_copies(view, name):
            is_same_repository = saved.repository_id in ("", repository_id)
            is_same_data = saved.snapshot.kind == snapshot.kind and is_of_copy(catalog, name, saved, node_id)
            if is_same_data and is_same_repository:
                proven_at_ns = max(proven_at_ns, saved.proven_at_ns)
            elif not _is_like(catalog, subject, name, saved):
                kept.append(saved)
        bound = (writer for writer in subject.writers if catalog.node_id(*writer, name))
        service_name, slot = next(bound, (subject.name, subject.slot))
        new = SavedCopy(
            snapshot=snapshot,
            service_name=service_name,
            slot=slot,
            repository=subject.settings.repository,
            repository_id=repository_id,
            proven_at_ns=proven_at_ns,
            node_id="" if catalog.node_id(service_name, slot, name) else node_id,
        )
        records[name] = SavedData(copies=(*kept, new))
    return records


def plan_proof(view: SwarmView, subject: Subject, snapshots: Sequence[Snapshot], now_ns: int) -> list[Action]:
    """Record that a rehearsal has restored these snapshots."""
    catalog, actions = Catalog(view), []
    for name, _ in by_volume(subject, snapshots):
        before = saved_copies(view, name)
        after = tuple(
            replace(saved, proven_at_ns=now_ns) if _is_like(catalog, subject, name, saved) else saved
            for saved in before
        )
        if after != before:
            actions.append(SAVED_DATA.put(view, name, SavedData(copies=after)))
    return actions


def plan_lost_repository(view: SwarmView, repository_id: str) -> Iterator[Action]:
    for name, record in SAVED_DATA.all(view).items():
        left = tuple(saved for saved in record.copies if saved.repository_id != repository_id)
        if left != record.copies:
            yield SAVED_DATA.put(view, name, SavedData(copies=left))


def by_volume(subject: Subject, snapshots: Sequence[Snapshot]) -> Iterator[tuple[str, Snapshot]]:
    """Yield each snapshot with the data that it has. The dump of a folder is named after its service."""
    for snapshot in snapshots if subject.service is not None else ():
        if snapshot.kind == DUMP and snapshot.volume == snapshot.service_name:
            yield from ((name, snapshot) for name in subject.saved_volumes)
        else:
            yield snapshot.volume, snapshot


def _is_like(catalog: Catalog, subject: Subject, name: str, saved: SavedCopy) -> bool:
    """Whether the next snapshot of a backup takes the place of an entry."""
    is_same_kind = (saved.snapshot.kind == DUMP) == bool(subject.settings.command)
    is_same_secret = saved.repository in ("", subject.settings.repository)
    return is_same_kind and is_same_secret and is_of_copy(catalog, name, saved, subject.node_of(catalog, name))
