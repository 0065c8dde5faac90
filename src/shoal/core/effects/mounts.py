"""The effects on where services have their data. The data itself stays on its node."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator, Mapping
from typing import NamedTuple

from shoal.core.effects.release import PROGRAM, Release, ValueKey
from shoal.core.services.data_sources import all_mounts, is_replaceable, may_hold_data
from shoal.core.services.database_images import image_name_of
from shoal.core.services.kept_mounts import is_unnamed, mount_at
from shoal.core.tasks.data_texts import source_text
from shoal.language.host_paths import mount_point
from shoal.language.stack_labels import RECIPE_IMPORT_PATH, RECIPE_LABEL, RECIPE_MEMBER, STEP_LABEL
from shoal.model.base import replace
from shoal.model.containers.spec import Mount, VolumeOptions
from shoal.model.specs import ServiceSpec
from shoal.model.stacks.effects import Effect, Evidence, Kind


class DataFacts(NamedTuple):
    """What the swarm knows about the services that a deployment removes.

    Attributes:
        without_database: the volumes and folders of removed services in which there is no database.
        deleted: by removed service, the paths of the anonymous volumes that go with its tasks.
        programs: by removed or new service, what it runs.
    """

    without_database: Collection[str] = ()
    deleted: Mapping[str, Collection[str]] = {}
    programs: Mapping[str, object] = {}


def mount_effects(live: Release, wanted: Release, facts: DataFacts) -> Iterator[Effect]:
    for name, targets in facts.deleted.items():
        for target in sorted(targets):
            yield Effect(
                kind=Kind.FILES_ARE_DELETED,
                service=name,
                text=f"the files at {target} are deleted",
                loss=f"the files of {name} at {target}, whose anonymous volumes go with its tasks",
                remedy="to keep the service, add --prune=false",
            )
    sources = {name: _sources_by_target(spec) for name, spec in wanted.specs.items()}
    # a renamed service is a new one that has the mounts of a removed one
    of_new_services = {mount for name in sources.keys() - live.specs.keys() for mount in sources[name].items()}
    new_images = {image_name_of(spec) for name, spec in wanted.specs.items() if name not in live.specs}
    for name, spec in live.specs.items():
        if STEP_LABEL in spec.labels:
            # a step of `pre_start` only has the mounts of its service
            continue
        if name in sources:
            remaining = set(sources[name].items()) | _imported_mounts(spec, wanted.specs[name])
        else:
            remaining = of_new_services | _left_to_others(spec, sources, of_new_services)
        for mount in filter(may_hold_data, all_mounts(spec)):
            target = mount_point(mount.target)
            if (target, mount.source) not in remaining and not _is_handed_on(mount, wanted.specs.get(name)):
                effect = _effect(name, target, mount.source, sources.get(name, {}))
                if is_unnamed(mount) and name not in sources and image_name_of(spec) in new_images:
                    remedy = "to rename the service, first give that path a named volume and deploy"
                    effect = replace(effect, remedy=remedy)
                elif name not in sources and ValueKey(PROGRAM, name, "") not in live.values:
                    effect = replace(effect, evidence=(Evidence.UNDO_REMOVES_SERVICE,))
                if mount.source in facts.without_database and name not in sources:
                    heirs = _possible_heirs(name, target, live, wanted, facts)
                    effect = effect if heirs else replace(effect, evidence=(*effect.evidence, Evidence.UNCLAIMED))
                yield effect
        if name in sources:
            yield from _subpath_effects(spec, wanted.specs[name])
            for target in sorted(sources[name].keys() - _sources_by_target(spec).keys()):
                yield Effect(service=name, text=f"mounts {source_text(sources[name][target])} at {target}")


def _subpath_effects(before: ServiceSpec, after: ServiceSpec) -> Iterator[Effect]:
    for old in filter(may_hold_data, all_mounts(before)):
        new = mount_at(after, old.target)
        if new is not None and new.source == old.source and _subpath_of(new) != _subpath_of(old):
            effect = _effect(before.name, mount_point(old.target), old.source, {})
            text = f"{old.target} gets another subpath of {source_text(old.source)}"
            yield replace(effect, text=text, loss=f"the data of {before.name}: {text}", change=_subpath_of(new))


def _subpath_of(mount: Mount) -> str:
    return posixpath.normpath((mount.volume_options or VolumeOptions()).subpath)


def _possible_heirs(removed: str, target: str, live: Release, wanted: Release, facts: DataFacts) -> list[str]:
    """Return the new services that run the same program, have a mount at the same path, or start with empty data."""
    in_use = {mount.source for spec in live.specs.values() for mount in all_mounts(spec)}
    heirs = []
    for name in wanted.specs.keys() - live.specs.keys():
        spec = wanted.specs[name]
        starts_empty = any(may_hold_data(mount) and mount.source not in in_use for mount in all_mounts(spec))
        if starts_empty or target in _sources_by_target(spec) or facts.programs[name] == facts.programs[removed]:
            heirs.append(name)
    return heirs


def _is_handed_on(mount: Mount, wanted: ServiceSpec | None) -> bool:
    """Whether an anonymous volume gives its files to a named one, or its owner has declared them replaceable."""
    if wanted is None or not is_unnamed(mount):
        return False
    heir = mount_at(wanted, mount.target)
    is_named = heir is not None and heir.kept is not None and heir.kept.former_name == mount.source
    return is_named or is_replaceable(wanted, mount.target)


def _imported_mounts(live: ServiceSpec, wanted: ServiceSpec) -> set[tuple[str, str]]:
    """Return the mounts of a live service whose data a recipe is about to import, or has imported."""
    if wanted.labels.get(RECIPE_LABEL) != RECIPE_MEMBER:
        return set()
    imported = {_sources_by_target(spec).get(RECIPE_IMPORT_PATH) for spec in (live, wanted)}
    return {(target, source) for target, source in _sources_by_target(live).items() if source in imported}


def _left_to_others(
    removed: ServiceSpec, sources: Mapping[str, Mapping[str, str]], of_new_services: set[tuple[str, str]]
) -> set[tuple[str, str]]:
    """Return the mounts of a removed service that others still have.

    A new service with another volume at the same path may be its successor, which would start empty.
    """
    still_mounted = {source for of_service in sources.values() for source in of_service.values()}
    new_targets = {target for target, _ in of_new_services}
    mounts = _sources_by_target(removed).items()
    return {(target, source) for target, source in mounts if source in still_mounted and target not in new_targets}


def _sources_by_target(spec: ServiceSpec) -> dict[str, str]:
    return {mount_point(mount.target): mount.source for mount in all_mounts(spec) if mount.source}


def _effect(service: str, target: str, source: str, new_sources: Mapping[str, str]) -> Effect:
    new_targets = [other for other in new_sources if new_sources[other] == source]
    if target in new_sources:
        text = f"{target} gets {source_text(new_sources[target])} instead of {source_text(source)}"
    elif new_targets:
        text = f"{source_text(source)} moves from {target} to {new_targets[0]}"
    else:
        text = f"{target} no longer has {source_text(source)}"
    return Effect(
        kind=Kind.DATA_MOUNT_GOES,
        service=service,
        text=text,
        loss=f"the data of {service}: {text}",
        remedy="the files are kept, but not copied",
        names=(source,),
        topic="mount",
    )
