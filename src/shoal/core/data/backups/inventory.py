"""Accounts for everything that services write to: where it is, and whether a backup has it.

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
from shoal.core.data.volumes.last_backup import last_saved
from shoal.core.data.volumes.moves.groups import may_be_running
from shoal.core.data.volumes.named_storage import mounted_spec
from shoal.core.services.data_sources import (
    has_slots,
    is_folder,
    is_listed_in,
    is_of_node,
    is_part_of,
    is_replaceable,
    planned_slots,
    writable_sources,
)
from shoal.core.services.defaults import is_job
from shoal.core.settings.service import BACKUP_SKIP, REPLACEABLE, has_shared_folders
from shoal.core.tasks.data_texts import source_text
from shoal.core.view import SwarmView
from shoal.errors import NotFound
from shoal.language.host_paths import is_data_folder
from shoal.model.backups import BACKUPS
from shoal.model.base import Struct, replace
from shoal.model.containers.spec import Mount
from shoal.model.findings import causes
from shoal.model.objects import Service, node_name
from shoal.model.specs import ServiceSpec
from shoal.model.status.finding import Finding
from shoal.model.status.remedies import RemedyStep

VOLUME, FOLDER, ANONYMOUS, REMOTE = "volume", "folder", "anonymous", "remote"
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


class DataItem(Struct):
    """What one service writes to on one node. `node_id` is empty if it is on none, or on remote storage.

    `gap`: why no backup has it; empty if one does.
    """

    service: Service
    slot: int
    kind: str
    name: str
    target: str
    node_id: str
    gap: str = ""
    saved_at_ns: int = 0
    proven_at_ns: int = 0


def inventory(view: SwarmView) -> list[DataItem]:
    """Return the data of all services, whether they run or not."""
    homes = Homes(view)
    backed_up, skipped = list(subjects(view)), SkippedVolumes(homes.catalog)
    dumping = {(subject.name, subject.slot) for subject in backed_up if subject.settings.command}
    # by node: what is saved there, and by which backup
    savers: dict[str, list[tuple[str, Subject]]] = {}
    for subject in backed_up:
        for name in subject.saved_volumes:
            places = (_place(homes, *writer, name) for writer in subject.writers)
            savers.setdefault(next(filter(None, places), subject.node.id if subject.node else ""), []).append(
                (name, subject)
            )
    for service in view.services():
        skipped.add_those_of(service)
    found, external = {}, {service.id: until_ns for service, until_ns in saved_times(view)}
    for service in view.services():
        for item in (*_mounted(view, homes, service), *_anonymous(view, service)):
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
            found[service.id, item.name, item.node_id] = _with_backups(view, homes.catalog, accounted, there)
    return list(found.values())


def is_unsavable(view: SwarmView, item: DataItem) -> bool:
    """Whether the swarm promises to save all data, and can't save this. The host's own directories are no data."""
    is_of_system = item.kind == FOLDER and "{{" not in item.name and not is_data_folder(item.name)
    is_dispensable = is_of_system or is_listed_in(
        REPLACEABLE, item.service.spec, Mount(source=item.name, target=item.target)
    )
    return item.gap in (NOT_PORTABLE, UNNAMED) and not is_dispensable and saves_all_data(view)


def unprotected_findings(view: SwarmView) -> Iterator[Finding]:
    """Yield a finding for each service with data that no backup has. One that hasn't run yet reports that itself."""
    by_service: dict[tuple[str, bool], list[DataItem]] = {}
    # data that several services write to is reported for the first of them
    writers: dict[tuple[str, str], list[str]] = {}
    for item in sorted(inventory(view), key=lambda item: (not has_slots(item.service.spec), item.service.spec.name)):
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
    gaps = {item.gap for item in inventory(view) if item.name == name}
    if gaps and gaps <= {NOT_PORTABLE, UNNAMED}:
        raise NotFound(f"{source_text(name)} can't be backed up ({min(gaps)}): {_REMEDIES[min(gaps)].text}")
    if gaps == {OPTED_OUT}:
        raise NotFound(f"{source_text(name)} is left out of backups: remove it from the label {BACKUP_SKIP}")


def item_text(item: DataItem) -> str:
    return f"anonymous volume at {item.target}" if item.kind == ANONYMOUS else source_text(item.name)


def _mounted(view: SwarmView, homes: Homes, service: Service) -> Iterator[DataItem]:
    """Yield the named volumes and folders of a service, each with the gap that it has if no backup saves it."""
    spec = mounted_spec(view, service.spec)
    if not any(writable_sources(spec, service.id, 1)):
        return
    slots = homes.slots_of(service.id)
    for slot in sorted({*slots, *planned_slots(service)}):
        ran_on = [task.node_id for task in slots.get(slot, ()) if task.node_id]
        for source, mount in writable_sources(spec, service.id, slot):
            is_remote = not is_of_node(mount) or (has_shared_folders(spec.labels) and not source.is_plain)
            if is_remote:
                kind, places = REMOTE, []
            else:
                kind = FOLDER if is_folder(source.name) else VOLUME
                places = [_place(homes, spec.name, slot, source.name)] if has_slots(spec) else ran_on
            gap = _gap_of_mount(spec, mount, is_portable=source.can_be_saved and not is_remote)
            # data that is on no node is listed once
            node_ids = dict.fromkeys(places or [""])
            for node_id in node_ids:
                name = source.name.replace("{{.Node.ID}}", node_id)
                name = name.replace("{{.Node.Hostname}}", node_name(view.node(node_id), node_id))
                yield DataItem(
                    service=service,
                    slot=slot,
                    kind=kind,
                    name=name if node_id else source.name,
                    target=mount.target,
                    node_id=node_id,
                    gap=gap,
                )


def _gap_of_mount(spec: ServiceSpec, mount: Mount, *, is_portable: bool) -> str:
    if is_listed_in(BACKUP_SKIP, spec, mount):
        return OPTED_OUT
    if not is_portable:
        return NOT_PORTABLE
    return NO_BACKUP


def _anonymous(view: SwarmView, service: Service) -> Iterator[DataItem]:
    for task in view.tasks_of_service(service.id):
        if not may_be_running(task):
            continue
        for target, name in task.status.anonymous_volumes.items():
            if target in task.status.unused_volumes:
                continue
            # a job isn't expected to keep anything
            is_skipped = is_listed_in(BACKUP_SKIP, service.spec, Mount(target=target))
            is_dispensable = is_skipped or is_replaceable(service.spec, target) or is_job(service.spec)
            gap = OPTED_OUT if is_dispensable else UNNAMED
            yield DataItem(
                service=service, slot=task.slot, kind=ANONYMOUS, name=name, target=target, node_id=task.node_id, gap=gap
            )


def _place(homes: Homes, service_name: str, slot: int, source: str) -> str:
    """Return the node on which a slot has last had a source, even if it is gone there."""
    binding = homes.catalog.newest_binding(service_name, slot, source)
    return binding.node_id if binding else ""


def _with_backups(view: SwarmView, catalog: Catalog, item: DataItem, savers: list[tuple[str, Subject]]) -> DataItem:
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
