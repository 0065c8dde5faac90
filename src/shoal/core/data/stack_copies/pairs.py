"""Finds for each volume and folder of a stack the one that takes its place in another stack. Pure.

`shop_db` has `shop_data` at `/data`, so its copy is whatever `staging_db` has there. If there is no such service yet,
it is what a deployment of the same file would mount: `staging_data`.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from shoal.core.data.volumes.inventory import ANONYMOUS, FOLDER, REMOTE, Entry, Inventory, Place
from shoal.core.services.data_sources import is_folder, is_part_of, mounted_data, outermost, overlap, planned_slots
from shoal.core.services.stack import stack_label
from shoal.core.settings.service import ONE_OFF
from shoal.core.view import SwarmView
from shoal.errors import Conflict
from shoal.language.host_paths import is_within, mount_point
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.deployments import STACK_FOLDERS, StackFolders
from shoal.model.objects import Service


class Pair(NamedTuple):
    """`name_in_project`: of a folder whose path the target stack has yet to store."""

    original: Entry
    name: str
    name_in_project: str = ""


class Pairing(NamedTuple):
    """`left_out`: the reason, by the name of a volume or folder."""

    pairs: list[Pair]
    left_out: dict[str, str]


def services_of(view: SwarmView, stack: str) -> list[Service]:
    """One-off tasks only borrow the data of the others."""
    return [
        each for each in view.services() if stack_label(each.spec) == stack and not ONE_OFF.is_set(each.spec.labels)
    ]


def entries_of(view: SwarmView, inventory: Inventory, stack: str) -> list[Entry]:
    return [entry for service in services_of(view, stack) for entry in inventory.of_service(service) if entry.is_data]


def pair_data(view: SwarmView, source: str, target: str, unreadable: Mapping[str, str]) -> Pairing:
    """`unreadable`: why a node can't copy a folder. Raises Conflict if two would get the same place."""
    inventory = Inventory(view)
    originals, of_target = entries_of(view, inventory, source), entries_of(view, inventory, target)
    outer = outermost(each.name for each in originals)
    pairs: list[Pair] = []
    left_out: dict[str, str] = {}
    for name in sorted(outer):
        entries = [each for each in originals if each.name == name]
        entry = next((each for each in entries if each.node_id), entries[0])
        pair = _counterpart(view, entries, of_target, source, target)._replace(original=entry)
        reason = unreadable.get(name) or _why_not_read(inventory, entry) or _why_not_written(view, pair, target)
        reason = reason or next(
            (_why_not_read(inventory, each, True) for each in of_target if each.name == pair.name), ""
        )
        if reason:
            left_out[name if entry.kind != ANONYMOUS else f"{entry.mount.target} of {entry.service.spec.name}"] = reason
        elif overlap([pair.name], [each.name for each in pairs]):
            raise Conflict(f"{pair.name} would get the data of {name} and other data: deploy the same file to both")
        else:
            pairs.append(pair)
    return Pairing(pairs, left_out)


def _counterpart(view: SwarmView, entries: list[Entry], of_target: list[Entry], source: str, target: str) -> Pair:
    """The name is empty if it has none."""
    places = {_place_in(source, each) for each in entries}
    mounted = sorted({each.name for each in of_target if _place_in(target, each) in places})
    by_name = _by_name(view, entries[0], source, target)
    return Pair(entries[0], mounted[0]) if mounted and by_name.name not in mounted else by_name


def _place_in(stack: str, entry: Entry) -> tuple[str, int, str]:
    return entry.service.spec.name.removeprefix(f"{stack}_"), entry.slot, mount_point(entry.mount.target)


def _by_name(view: SwarmView, entry: Entry, source: str, target: str) -> Pair:
    if entry.kind != FOLDER:
        options = entry.mount.volume_options
        is_own = options is not None and options.labels.get(NAMESPACE_LABEL) == source
        has_prefix = entry.name.startswith(f"{source}_")
        return Pair(entry, target + entry.name.removeprefix(source) if is_own and has_prefix else "")
    source_paths, target_paths = ((STACK_FOLDERS.get(view, each) or StackFolders()).paths for each in (source, target))
    name = next((name for name, path in source_paths.items() if path == entry.name), ".")
    if name.split("/")[0] in (".", "..", "~"):
        # all stacks of a project share what isn't inside it
        return Pair(entry, "")
    if name in target_paths:
        return Pair(entry, target_paths[name])
    if any(is_within(f"/{name}", posixpath.normpath(f"/{other}")) for other in target_paths):
        return Pair(entry, "")
    return Pair(entry, f"{entry.name.removesuffix(f'-{source}')}-{target}", name)


def _why_not_read(inventory: Inventory, entry: Entry, is_of_target: bool = False) -> str:
    it = entry.name if is_of_target else "it"
    if entry.kind == ANONYMOUS:
        return "it is an anonymous volume: give it a name"
    if entry.kind == REMOTE or not entry.is_readable or (entry.kind != FOLDER and _has_options(entry)):
        return f"{it} is on other storage: copy its files there"
    if inventory.place_of(entry) == Place.EACH_NODE:
        return f"several nodes have their own {entry.name}"
    return "" if entry.node_id or is_of_target else "no task has used it yet"


def _has_options(entry: Entry) -> bool:
    options = entry.mount.volume_options
    return options is not None and options.driver_config is not None and bool(options.driver_config.options)


def _why_not_written(view: SwarmView, pair: Pair, target: str) -> str:
    if not pair.name:
        return f"{target} mounts nothing of its own in its place"
    if overlap([pair.name], [pair.original.name]):
        return "both stacks mount it"
    if "." in _names_in_projects(view, pair):
        return "it is the project's own folder"
    others = sorted(each.spec.name for each in _users_of(view, pair.name) if stack_label(each.spec) != target)
    return f"{others[0]} mounts {pair.name} too" if others else ""


def _names_in_projects(view: SwarmView, pair: Pair) -> set[str]:
    paths = (pair.name, pair.original.name) if is_folder(pair.name) else ()
    return {name for each in STACK_FOLDERS.all(view).values() for name, path in each.paths.items() if path in paths}


def _users_of(view: SwarmView, name: str) -> Iterator[Service]:
    """A service that only reads a folder above, such as a backup tool, is none."""
    for service in view.services():
        for slot in planned_slots(service):
            is_inside = any(is_part_of(each, [name]) for each in mounted_data(service.spec, service.id, slot))
            if is_inside or overlap([name], mounted_data(service.spec, service.id, slot, written=True)):
                yield service
                break
