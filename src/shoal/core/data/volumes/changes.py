"""Finds changes to a service's volumes that have no effect, because a volume keeps what it was created with. Pure.

For example, a file changes the address of an NFS volume. A node that has the volume would silently keep using the old
server, so the change is refused. If the service has already run with such a difference, it isn't.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import NamedTuple

from shoal.core.containers.volume import LOCAL_DRIVER, options_text
from shoal.core.services.data_sources import all_mounts
from shoal.core.view import SwarmView
from shoal.language.stack_labels import NAMESPACE_LABEL
from shoal.model.containers.spec import Driver, Mount, VolumeOptions
from shoal.model.containers.volume import Volume
from shoal.model.objects import node_name
from shoal.model.specs import ServiceSpec

LABELS = "labels"
_PLACEHOLDER = re.compile(r"\{\{[^{}]*\}\}")
_Settings = dict[str, Mapping[str, str] | str]


class VolumeConflict(NamedTuple):
    """A setting of a mount that the existing volume lacks. `is_refused`: false if the service has run like this."""

    volume: str
    field: str
    text: str
    is_refused: bool


def volume_patterns(spec: ServiceSpec) -> set[str]:
    """Return the names of a service's volumes, with `*` for each placeholder."""
    return {_PLACEHOLDER.sub("*", name) for name in requested_volumes(spec)}


def new_volumes(
    view: SwarmView, specs: Sequence[ServiceSpec], found: Mapping[str, Sequence[Volume]]
) -> tuple[str, ...]:
    """Return the volumes that no node has and no service mounts so far. `found`: as for `volume_conflicts`."""
    names = {name for spec in specs for name in requested_volumes(spec) if "{{" not in name}
    for volumes in found.values():
        names -= {volume.name for volume in volumes}
    for node in view.nodes():
        names.difference_update(node.volumes or ())
    for service in view.services():
        names.difference_update(requested_volumes(service.spec))
    return tuple(sorted(names))


def volume_conflicts(
    view: SwarmView, specs: Sequence[ServiceSpec], found: Mapping[str, Sequence[Volume]]
) -> list[VolumeConflict]:
    """Compare the volumes of services with those that exist. `found`: the volumes of the nodes that answered, by id."""
    definitions: dict[str, dict[str, Volume]] = {}
    for service in view.services():
        for name, volume in _defined(service.spec).items():
            definitions.setdefault(name, {})[service.id] = volume
    return list(dict.fromkeys(conflict for spec in specs for conflict in _conflicts(view, spec, definitions, found)))


def _conflicts(
    view: SwarmView,
    spec: ServiceSpec,
    definitions: Mapping[str, Mapping[str, Volume]],
    found: Mapping[str, Sequence[Volume]],
) -> Iterator[VolumeConflict]:
    """`definitions`: what the deployed services ask for, by the volume's name and the service's id."""
    for name, wanted in _defined(spec).items():
        stored = definitions.get(name, {})
        earlier = [_settings(definition) for definition in stored.values()]
        for node_id, volume in _existing(view, wanted, stored, found):
            present = _settings(volume)
            for field, value in _settings(wanted).items():
                is_change = bool(earlier) and all(settings[field] != value for settings in earlier)
                # a file that has never set a field accepts a volume that was prepared by hand
                if value == present[field] or (value in ({}, LOCAL_DRIVER) and not is_change):
                    continue
                text = (
                    f"{field} can't become {_shown(value)}: node {node_name(view.node(node_id), node_id)} already has "
                    f"volume {volume.name} with {_shown(present[field])}; ask for what it has, or give the volume a "
                    "new `name:`, and copy its data there first unless both lead to the same storage"
                )
                is_refused = is_change or (not earlier and field != LABELS)
                yield VolumeConflict(name, field, text, is_refused)


def _defined(spec: ServiceSpec) -> dict[str, Volume]:
    """An external volume is taken as it is."""
    return {name: volume for name, volume in requested_volumes(spec).items() if volume != Volume(name=name)}


def _existing(
    view: SwarmView, wanted: Volume, stored: Mapping[str, Volume], found: Mapping[str, Sequence[Volume]]
) -> Iterator[tuple[str, Volume]]:
    """Yield the volumes that a mount would get, with their nodes. `stored`: what services ask for, by their ids."""
    pattern = _PLACEHOLDER.sub("*", wanted.name)
    for node in view.nodes():
        if node.id not in found:
            # it is away, so go by what its tasks were to create
            users = {task.service_id for task in view.tasks_of_node(node.id)}
            has_it = wanted.name in (node.volumes or ())
            for service_id, definition in stored.items():
                if has_it or service_id in users:
                    yield node.id, definition
                    break
        for volume in found.get(node.id, ()):
            # a pattern may also match the volumes of others
            is_ours = any(
                (definition.labels, definition.options) == (volume.labels, volume.options)
                for definition in stored.values()
            )
            if volume.name == wanted.name or (is_ours and fnmatchcase(volume.name, pattern)):
                yield node.id, volume


def _settings(volume: Volume) -> _Settings:
    labels = {key: value for key, value in volume.labels.items() if key != NAMESPACE_LABEL}
    return {"driver": volume.driver.removesuffix(":latest"), "driver_opts": volume.options, LABELS: labels}


def _shown(value: Mapping[str, str] | str) -> str:
    if isinstance(value, str):
        return value
    return options_text(value) or "none"


def ignored_volume_options(before: ServiceSpec, after: ServiceSpec) -> list[str]:
    """Return a warning for each volume whose driver or options differ between two specs of a service."""
    was = requested_volumes(before)
    return [
        f"volume {name}: the new options ({_text(volume)}) have no effect on nodes that already have the volume, "
        f"where it keeps those it was created with (last given: {_text(was[name])}); "
        "give the volume another name, and copy its data"
        for name, volume in requested_volumes(after).items()
        if name in was and (was[name].driver, was[name].options) != (volume.driver, volume.options)
    ]


def requested_volumes(spec: ServiceSpec) -> dict[str, Volume]:
    """Return each named volume as a node would create it; its first mount decides."""
    found: dict[str, Volume] = {}
    for mount in _named_mounts(spec):
        options = mount.volume_options or VolumeOptions()
        driver = options.driver_config or Driver()
        volume = Volume(
            name=mount.source, driver=driver.name or LOCAL_DRIVER, options=driver.options, labels=options.labels
        )
        found.setdefault(mount.source, volume)
    return found


def _named_mounts(spec: ServiceSpec) -> list[Mount]:
    return [mount for mount in all_mounts(spec) if mount.type == "volume" and mount.source]


def _text(volume: Volume) -> str:
    return f"driver {volume.driver}, {options_text(volume.options) or 'no options'}"
