"""Finds out what is in the mounts that a change takes away. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from shoal.core.data.backups.gaps import is_unsavable, item_text, with_backups
from shoal.core.data.backups.subjects import saves_all_data
from shoal.core.data.volumes.inventory import ANONYMOUS, Inventory
from shoal.core.data.volumes.keeping import with_keeping
from shoal.core.data.volumes.kinds import VolumeKinds, named_mounts
from shoal.core.effects.mounts import DataFacts
from shoal.core.effects.release import Release
from shoal.core.services.data_sources import all_mounts, is_replaceable, may_hold_data
from shoal.core.services.database_images import repository_of, server_of
from shoal.core.services.declarations import declaration_of
from shoal.core.services.defaults import container_of
from shoal.core.services.kept_mounts import is_unnamed
from shoal.core.services.kinds import is_meant_to_end
from shoal.core.settings.service import BACKUP_SKIP
from shoal.core.tasks.reachability import is_down
from shoal.core.view import SwarmView
from shoal.model.base import replace
from shoal.model.objects import Service
from shoal.model.stacks.effects import Effect, Evidence, Kind
from shoal.model.volumes.kinds import VolumeKind
from shoal.model.volumes.records import NODE_STAMPS


def data_facts(before: SwarmView, after: SwarmView, live: Release, wanted: Release) -> DataFacts:
    removed = list(filter(None, map(before.service_named, sorted(live.specs.keys() - wanted.specs.keys()))))
    new = filter(None, map(after.service_named, wanted.specs.keys() - live.specs.keys())) if removed else ()
    programs = {service.spec.name: _program(before, service) for service in removed}
    programs |= {service.spec.name: _program(after, service) for service in new}
    return DataFacts(
        without_database={source for service in removed for source in _without_database(before, service)},
        deleted={service.spec.name: set(_deleted_paths(before, service)) for service in removed},
        programs=programs,
    )


def dropped_sources(effects: Iterable[Effect]) -> set[str]:
    """Return the volumes and folders whose mounts go."""
    return {source for effect in effects if effect.kind == Kind.DATA_MOUNT_GOES for source in effect.names}


def with_unwritten(view: SwarmView, effects: Iterable[Effect]) -> list[Effect]:
    """Mark the mounts that go, and have nothing in them. Their nodes must have been asked just now."""
    unwritten = _unwritten(view)
    return [
        replace(effect, evidence=(*effect.evidence, Evidence.UNWRITTEN))
        if dropped_sources([effect]) & unwritten
        else effect
        for effect in effects
    ]


def written_sources(view: SwarmView) -> set[str]:
    return {source for report in NODE_STAMPS.all(view).values() for source in report.stamps} - _unwritten(view)


def unsavable_effects(before: SwarmView, after: SwarmView, live: Release, wanted: Release) -> Iterator[Effect]:
    """Yield the data that a deployment adds, and that the swarm's backups can't save."""
    if not saves_all_data(after):
        return
    new_names = _unreadable_names(after, wanted) - _unreadable_names(before, live)
    # only then is it worth asking for the backups of all services
    items = with_backups(after) if new_names else []
    unsavable = {item.name: item for item in items if item.name in new_names and is_unsavable(after, item)}
    for name, item in sorted(unsavable.items()):
        yield Effect(
            kind=Kind.PROTECTION_ENDS,
            service=item.service.spec.name,
            text=f"no backup can save {item_text(item)}",
            loss=f"the backups of all its data: none can save {item_text(item)} ({item.gap})",
            remedy=f"back it up by other means, and list {item.mount.target} in the label {BACKUP_SKIP}",
            names=(name,),
            topic="mount",
        )


def _unreadable_names(view: SwarmView, release: Release) -> set[str]:
    inventory, services = Inventory(view), filter(None, map(view.service_named, release.specs))
    entries = (entry for service in services for entry in inventory.of_service(service))
    return {entry.name for entry in entries if not entry.is_readable and entry.kind != ANONYMOUS}


def _unwritten(view: SwarmView) -> set[str]:
    """Every node that has a copy must vouch for it."""
    empty, doubtful = set[str](), set[str]()
    for node_id, report in NODE_STAMPS.all(view).items():
        node = view.node(node_id)
        is_present = node is not None and not is_down(node)
        for source, stamp in report.stamps.items():
            is_empty = is_present and stamp.sighting.is_unwritten and not stamp.damage
            (empty if is_empty else doubtful).add(source)
    return {source for source in empty - doubtful if not _may_be_in_memory(view, source)}


def _may_be_in_memory(view: SwarmView, source: str) -> bool:
    """A Redis has its keys long before it first saves them."""
    users = (each for each in view.services_mounting(source) if source in dict(named_mounts(each)))
    return any(server.memory_servers for user in users if (server := server_of(user.spec)) is not None)


def _without_database(view: SwarmView, service: Service) -> Iterator[str]:
    """No file can mount an anonymous volume again, so its data is as good as deleted."""
    kinds = VolumeKinds(view)
    for mount in filter(may_hold_data, all_mounts(service.spec)):
        of_slots = [kinds.of(source) for source, each in named_mounts(service) if each == mount]
        has_database = any(each.kind == VolumeKind.DATABASE or each.has_database_file for each in of_slots)
        if not has_database and not is_unnamed(mount):
            yield mount.source


def _deleted_paths(view: SwarmView, service: Service) -> Iterator[str]:
    if is_meant_to_end(service):
        return
    for task in view.tasks_of_service(service.id):
        if task.is_wanted and not with_keeping(view, task).keeps_volumes:
            targets = task.status.anonymous_volumes.keys() - {*task.status.unused_volumes, *task.status.kept_volumes}
            yield from (target for target in targets if not is_replaceable(service.spec, target))


def _program(view: SwarmView, service: Service) -> object:
    container = container_of(service.spec)
    return declaration_of(view, service).build or repository_of(service.spec), container.command, container.args
