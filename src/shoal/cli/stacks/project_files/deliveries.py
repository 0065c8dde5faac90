"""Collects what the files, the checkout and the swarm say about each relative mount, and has its way decided.

`core/project_files/delivery.py` decides, in two rounds. `./app:ro` alone would be a copy. But if another mount writes
to `./app/uploads`, a copy would lack what is written, so `./app` must be on the node too.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Mapping
from pathlib import Path

import click

from shoal.cli.effects import print_effects
from shoal.cli.stacks.check import missing_on_nodes
from shoal.cli.stacks.project_files.read_only import EMPTY_FOLDER, deployed_secrets, seems_only_read
from shoal.cli.stacks.project_files.uploads import deployed_files, shown
from shoal.cli.stacks.relative_folders import find_folders, names_of_paths
from shoal.cli.stacks.state import CurrentStack
from shoal.cli.windows import local_path
from shoal.compose.converting.folders import bind_mounts, looks_like_folder
from shoal.compose.file_choices import COPY, KEY
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.project_files.delivery import FOUND_ON_NODE, STAYS_FOLDER, Delivery, Source, Way, delivery_of
from shoal.errors import InvalidArgument
from shoal.language.file_archive import PROJECT_FILE_LABEL, pack
from shoal.language.host_paths import is_data_folder, is_within
from shoal.lib.json_types import Json
from shoal.model.stacks.effects import caution


def decide_deliveries(
    project: Project, stack: Stack, current: CurrentStack, *, needs_consent: bool
) -> dict[str, Delivery]:
    """Return the deliveries by the sources in this checkout. Raises InvalidArgument."""
    mounted = {mount["Source"] for spec in stack.services.values() for mount in bind_mounts(spec)}
    names = {path: name for path, name in names_of_paths(project).items() if path in mounted}
    stored = find_folders(current.client, stack, names)
    sources = {}
    for path, name in names.items():
        source = _source(project, stack, current, path, name, stored.get(name, {}))
        sources[path] = source._replace(needs_consent=needs_consent)
    # what is written decides about the paths in and around it
    writable = _decide(stack, current, {path: source for path, source in sources.items() if source.is_writable})
    copies = {path for path, delivery in writable.items() if delivery.way is Way.COPY}
    written = _written_paths(stack.services.values()) - copies - {"/"}
    others = {}
    for path, source in sources.items():
        is_near_written_path = _overlaps(path, written)
        is_decided = path in written or (path in copies and not is_near_written_path)
        if not is_decided:
            others[path] = source._replace(is_near_written_path=is_near_written_path)
    deliveries = writable | _decide(stack, current, others)
    _check_chosen_copies(project, stack, deliveries)
    for path, delivery in sorted(deliveries.items()):
        _explain(path, names[path], sources[path], delivery, stored.get(names[path], {}))
    return deliveries


def _decide(stack: Stack, current: CurrentStack, sources: Mapping[str, Source]) -> dict[str, Delivery]:
    """Decide about these sources, with one request for all whose way depends on what the nodes have."""
    deliveries = {path: delivery_of(source) for path, source in sources.items()}
    asked = {path for path, delivery in deliveries.items() if delivery.way is Way.ASK_NODES}
    if asked:
        missing = missing_on_nodes(current.client, stack, asked)
        for path in asked:
            deliveries[path] = delivery_of(sources[path]._replace(is_on_a_node=path not in missing))
    return deliveries


def _source(project: Project, stack: Stack, current: CurrentStack, path: str, name: str, stored: Json) -> Source:
    """Gather the facts about one path. `stored`: what the swarm has recorded under its name."""
    uses, mounts = [], []
    for service, spec in stack.services.items():
        for mount in bind_mounts(spec):
            if mount["Source"] == path:
                uses.append((service, mount))
                mounts.append(mount)
    here = Path(local_path(path))
    is_relative = path in project.relative_paths
    is_writable = any(not mount.get("ReadOnly") for mount in mounts)
    is_unmarked = is_writable and path not in stack.written_paths and path not in stack.file_choices
    is_in_project = is_within(path, project.directory)
    is_mounted_folder = stored.get("Path") in current.bound_paths()
    return Source(
        is_relative=is_relative,
        is_in_project=is_in_project,
        is_writable=is_writable,
        seems_only_read=is_unmarked and is_relative and is_in_project and seems_only_read(project, stack, path, mounts),
        may_be_created=path in stack.folders,
        looks_like_folder=all(looks_like_folder(path, mount["Target"]) for mount in mounts),
        is_copy_chosen=stack.file_choices.get(path) == COPY,
        is_here=is_relative and here.exists(),
        can_fill_a_folder=is_relative and is_data_folder(path) and (here.is_file() or here.is_dir()),
        is_stack_folder=_is_stack_folder(current, name, stored),
        is_deployed_as_copy=_is_deployed_as_copy(current, name) and not is_mounted_folder,
        is_deployed_from_node=_is_deployed_from_node(current, path, uses, is_writable=is_writable),
        had_files=_had_files(current, name, uses),
    )


def _is_stack_folder(current: CurrentStack, name: str, stored: Json) -> bool:
    """The deployed services tell it for a stack without a record."""
    specs = [item["Spec"] for item in current.by_kind["service"].values()]
    is_filled = any(not sent.is_mounted for sent in deployed_files(current, name))
    return bool(stored.get("IsStored")) or is_filled or stored.get("Path") in _written_paths(specs)


def _is_deployed_as_copy(current: CurrentStack, name: str) -> bool:
    # secrets of earlier deployments are kept for rollbacks, so only those count that a service uses
    for service in current.by_kind["service"]:
        for reference in deployed_secrets(current, service):
            secret = current.by_kind["secret"].get(reference["SecretName"])
            if secret is not None and (secret["Spec"].get("Labels") or {}).get(PROJECT_FILE_LABEL) == name:
                return True
    return any(sent.is_mounted for sent in deployed_files(current, name))


def _is_deployed_from_node(
    current: CurrentStack, path: str, uses: list[tuple[str, Json]], *, is_writable: bool
) -> bool:
    """Whether the deployed services have these mounts as paths of their nodes."""
    # by target, since the source is another one in a colleague's checkout
    targets = {(service, mount["Target"]) for service, mount in uses}
    for service, item in current.by_kind["service"].items():
        for mount in bind_mounts(item["Spec"]):
            if mount["Source"] == path and mount.get("ReadOnly"):
                return True
            if is_writable and (service, mount["Target"]) in targets:
                return True
    return False


def _had_files(current: CurrentStack, name: str, uses: list[tuple[str, Json]]) -> bool:
    """Whether the deployed services have got more than an empty folder for these mounts."""
    # the name of a secret ends with the digest of its content
    empty_ending = pack(EMPTY_FOLDER)[1][:16]
    for service, mount in uses:
        for secret in deployed_secrets(current, service):
            if secret["File"]["Name"] == mount["Target"] and not secret["SecretName"].endswith(empty_ending):
                return True
    return bool(deployed_files(current, name))


def _written_paths(specs: Iterable[Json]) -> set[str]:
    return {mount["Source"] for spec in specs for mount in bind_mounts(spec) if not mount.get("ReadOnly")}


def _overlaps(path: str, others: Iterable[str]) -> bool:
    return any(is_within(path, other) or is_within(other, path) for other in others)


def _check_chosen_copies(project: Project, stack: Stack, deliveries: Mapping[str, Delivery]) -> None:
    """Raise InvalidArgument if the file asks for a copy of something that can't be one."""
    for path, choice in stack.file_choices.items():
        delivery = deliveries.get(path)
        is_in_use = any(is_within(path, mounted) for mounted in deliveries)
        if choice == COPY and is_in_use and (delivery is None or delivery.way is not Way.COPY):
            reason = "it is only a part of a mount" if delivery is None else delivery.reason
            name = shown(posixpath.relpath(path, project.directory))
            raise InvalidArgument(f"{KEY}: {name} can't be a {COPY}, since {reason}: change the mount, or remove that")


def _explain(path: str, name: str, source: Source, delivery: Delivery, stored: Json) -> None:
    """Say where a mount doesn't get what its flags suggest."""
    if delivery == FOUND_ON_NODE:
        remedy = "if it is only read, add :ro to send it"
        print_effects([caution(f"{path} is taken from a node, and counts as data there; {remedy}")])
    elif delivery == STAYS_FOLDER and source.is_relative and not source.is_writable:
        limit = "backups leave out what is only read"
        remedy = f"`{KEY}: {{{shown(name)}: {COPY}}}` in the file mounts only your files instead"
        click.echo(f"{shown(name)} stays where it is, since {delivery.reason}; {limit}; {remedy}")
    elif delivery.way is Way.COPY and not source.is_deployed_as_copy:
        for inner in stored.get("InnerFolders", ()):
            text = f"{shown(name)} is a copy of your files, without what the stack has written to {shown(inner)}"
            print_effects([caution(f"{text}; mount that too if the service needs it")])
