"""Says of each entry of the inventory whether a backup has it.

That a service "has backups" says too little. If its backup is a dump of its database, its volume of uploads isn't
saved. So each mount is an item of its own. It begins with a *gap*, the reason why it has no backup, and loses that only
on evidence of one.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator

from shoal.core.data.backups.external import saved_times
from shoal.core.data.backups.mount_labels import SkippedVolumes
from shoal.core.data.backups.subject import Subject
from shoal.core.data.backups.subjects import saves_all_data, subjects
from shoal.core.data.copies.catalog import Catalog
from shoal.core.data.volumes.homes import Homes
from shoal.core.data.volumes.inventory import ANONYMOUS, REMOTE, Entry, Inventory
from shoal.core.data.volumes.last_backup import last_saved
from shoal.core.services.data_sources import (
    has_slots,
    is_listed_in,
    is_part_of,
)
from shoal.core.settings.service import BACKUP_COMMAND, BACKUP_SKIP
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.errors import NotFound
from shoal.model.backups import BACKUPS
from shoal.model.base import fields_of, replace
from shoal.model.findings import causes
from shoal.model.status.finding import Finding
from shoal.model.status.remedies import RemedyStep

# why data has no backup
OPTED_OUT = "opted out"
NO_BACKUP = "no backup is set up"
NOT_YET = "no backup has run yet"
LEFT_OUT = "not in the last backup"
ONLY_DUMP = "only a dump is saved"
UNNAMED = "lost with its task"
NOT_PORTABLE = "not a plain volume or folder"
_REMEDIES = {
    NO_BACKUP: RemedyStep("to back up all data:", "shoal swarm update --backup-repository SECRET"),
    LEFT_OUT: RemedyStep("back it up by hand, which saves it or says why not"),
    ONLY_DUMP: RemedyStep("back up the files instead, unless the dump has this data"),
    UNNAMED: RemedyStep("mount a named volume there, or list that path in the label shoal.replaceable"),
    NOT_PORTABLE: RemedyStep("mount a volume without options or a folder instead, or back it up by other means"),
}


class DataItem(Entry):
    """An entry with its backups. `gap`: why no backup has it; empty if one does."""

    gap: str = ""
    saved_at_ns: int = 0
    proven_at_ns: int = 0


def with_backups(view: SwarmView) -> list[DataItem]:
    """Return the data of all services, whether they run or not."""
    inventory = Inventory(view)
    homes = inventory.homes
    backed_up, skipped = list(subjects(view)), SkippedVolumes(homes.catalog)
    dumping = {(subject.name, subject.slot) for subject in backed_up if subject.settings.command}
    # by node: what is saved there, and by which backup
    savers: dict[str, list[tuple[str, Subject]]] = {}
    for subject in backed_up:
        for name in subject.saved_volumes:
            places = (_place(homes, *writer, name) for writer in subject.writers)
            node_id = next(filter(None, places), subject.node.id if subject.node else "")
            savers.setdefault(node_id, []).append((name, subject))
    for service in view.services():
        skipped.add_those_of(service)
    found, external = {}, {service.id: until_ns for service, until_ns in saved_times(view)}
    for service in view.services():
        for entry in inventory.of_service(service):
            item = DataItem(**fields_of(entry), gap=_gap_without_backup(entry))
            if service.id in external:
                until_ns = external[service.id]
                accounted = replace(item, gap="" if until_ns else NOT_YET, saved_at_ns=until_ns)
            elif skipped.has(item.name, item.node_id):
                accounted = replace(item, gap=OPTED_OUT)
            elif item.gap == NO_BACKUP and (service.spec.name, item.slot) in dumping:
                accounted = replace(item, gap=ONLY_DUMP)
            else:
                accounted = item
            there = savers.get(item.node_id, [])
            found[service.id, item.name, item.node_id] = _accounted(view, homes.catalog, accounted, there)
    return list(found.values())


def is_unsavable(view: SwarmView, item: DataItem) -> bool:
    """Whether the swarm promises to save all data, and can't save this."""
    has_dump = BACKUP_COMMAND.is_set(item.service.spec.labels)
    return item.is_data and not has_dump and item.gap in (NOT_PORTABLE, UNNAMED) and saves_all_data(view)


def unprotected_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield a finding for each service with data that no backup has. One that hasn't run yet reports that itself."""
    by_service: dict[tuple[str, bool], list[DataItem]] = {}
    # data that several services write to is reported for the first of them
    writers: dict[tuple[str, str], list[str]] = {}
    for item in sorted(with_backups(view), key=lambda item: (not has_slots(item.service.spec), item.service.spec.name)):
        if item.gap in _REMEDIES and (item.node_id or item.kind == REMOTE):
            if (item.name, item.node_id) not in writers:
                by_service.setdefault((item.service.id, is_unsavable(view, item)), []).append(item)
            writers.setdefault((item.name, item.node_id), []).append(item.service.spec.name)
    for (_, is_failure), items in by_service.items():
        parts = ", ".join(sorted({f"{item_text(item)} ({item.gap})" for item in items}))
        yield (causes.UNSAVABLE if is_failure else causes.UNPROTECTED).about(
            items[0].service,
            items[0].service.meta.created_at_ns,
            data=parts,
            advice=dict.fromkeys(_REMEDIES[item.gap] for item in items),
            # accepting it must not cover data that the service gets later
            occurrence=zlib.crc32(parts.encode()),
            services=dict.fromkeys(writer for item in items for writer in writers[item.name, item.node_id]),
        )


def check_can_be_saved(view: SwarmView, name: str) -> None:
    """Raises NotFound with the remedy if a volume or folder is left out even by a service that has backups."""
    gaps = {item.gap for item in with_backups(view) if item.name == name}
    if gaps and gaps <= {NOT_PORTABLE, UNNAMED}:
        raise NotFound(f"{source_text(name)} can't be backed up ({min(gaps)}): {_REMEDIES[min(gaps)].text}")
    if gaps == {OPTED_OUT}:
        raise NotFound(f"{source_text(name)} is left out of backups: remove it from the label {BACKUP_SKIP}")


def item_text(item: DataItem) -> str:
    return f"anonymous volume at {item.mount.target}" if item.kind == ANONYMOUS else source_text(item.name)


def _gap_without_backup(entry: Entry) -> str:
    if is_listed_in(BACKUP_SKIP, entry.service.spec, entry.mount):
        return OPTED_OUT
    if entry.kind == ANONYMOUS:
        return UNNAMED if entry.is_data else OPTED_OUT
    return NO_BACKUP if entry.is_readable else NOT_PORTABLE


def _place(homes: Homes, service_name: str, slot: int, source: str) -> str:
    """Return the node on which a slot has last had a source, even if it is gone there."""
    binding = homes.catalog.newest_binding(service_name, slot, source)
    return binding.node_id if binding else ""


def _accounted(view: SwarmView, catalog: Catalog, item: DataItem, savers: list[tuple[str, Subject]]) -> DataItem:
    """Add what has been saved of an item, and whether a backup on its node goes on saving it."""
    covering = [(name, subject) for name, subject in savers if is_part_of(item.name, (name,))]
    for name in dict.fromkeys((item.name, *(name for name, _ in covering))):
        saved = last_saved(view, catalog, name, item.node_id) if item.kind != REMOTE else None
        if saved is not None and saved.snapshot.at_ns >= item.saved_at_ns:
            gap = "" if covering else item.gap
            item = replace(item, gap=gap, saved_at_ns=saved.snapshot.at_ns, proven_at_ns=saved.proven_at_ns)
    if covering and item.gap:
        states = filter(None, (BACKUPS.get(view, subject.key) for _, subject in covering))
        item = replace(item, gap=LEFT_OUT if any(state.snapshots for state in states) else NOT_YET)
    return item
