"""Replaces the paths that relative folders have in this checkout by those that the swarm has for the stack.

On Bob's laptop, `./data` is `/home/bob/shop/data`. If Ann has deployed the stack first, its data is at
`/home/ann/shop/data` on a node, so Bob's mounts get that path. The swarm knows the folder by its *name*, `data`.
"""

from __future__ import annotations

import copy
import posixpath
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import click

from shoal.cli.effects import print_effects
from shoal.cli.windows import local_path
from shoal.client.connection import Client
from shoal.compose.converting.folders import bind_mounts
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.project_files.delivery import Delivery, Way
from shoal.core.settings.service import SHARED_DATA
from shoal.language.host_paths import is_data_folder, is_within
from shoal.lib.json_types import Json
from shoal.model.base import replace
from shoal.model.stacks.effects import caution


def find_folders(client: Client, stack: Stack, names: Mapping[str, str]) -> Json:
    """Ask about the mounts whose sources have these names."""
    folders = [
        {
            "Name": names[mount["Source"]],
            "Path": mount["Source"],
            "Service": spec["Name"],
            "Target": mount["Target"],
            "IsShared": SHARED_DATA.of(spec["Labels"]),
        }
        for spec in stack.services.values()
        for mount in bind_mounts(spec)
        if mount["Source"] in names
    ]
    if not folders:
        return {}
    return dict(client.post(f"/shoal/stacks/{stack.name}/folders", {"Folders": folders}))


def with_stack_folders(client: Client, project: Project, stack: Stack, deliveries: Mapping[str, Delivery]) -> Stack:
    """Return the stack with the swarm's paths for its folders, and for the mounts inside them."""
    outer = [source for source, delivery in deliveries.items() if delivery.way is Way.STACK_FOLDER]
    stack = replace(stack, folders=tuple(sorted({*stack.folders, *_to_fill(project, outer)})))
    services, known = copy.deepcopy(stack.services), names_of_paths(project)
    mounts, names = [], {}
    for spec in services.values():
        for mount in bind_mounts(spec):
            source = mount["Source"]
            if source in known and any(is_within(source, path) for path in outer):
                mounts.append(mount)
                names[source] = known[source]
    found = find_folders(client, stack, names)
    if not found:
        return stack
    paths = {own: found[name]["Path"] for own, name in names.items()}
    for own, name in names.items():
        if found[name].get("IsSeparated"):
            text = (
                f"{own} has the data of another stack, so ./{name} of this stack is {paths[own]}; "
                "to use that data instead, write its absolute path"
            )
            print_effects([caution(text)])
        elif paths[own] != own:
            as_written = name if name.startswith("~") else f"./{name}"
            click.echo(f"Folder {as_written} stays at {paths[own]}")
    for mount in mounts:
        mount["Source"] = paths[mount["Source"]]
    return replace(
        stack,
        services=services,
        folders=tuple(paths.get(path, path) for path in stack.folders),
        incomplete_paths={paths.get(own, own): name for own, name in stack.incomplete_paths.items()},
        filled_paths=tuple(folder["Path"] for folder in found.values() if folder.get("IsFilled")),
        relative_folders={name: paths[own] for own, name in names.items()},
    )


def _to_fill(project: Project, sources: Iterable[str]) -> Iterator[str]:
    """Yield the sources that a node can create from the checkout."""
    for source in project.relative_paths.intersection(sources):
        path = Path(local_path(source))
        if is_data_folder(source) and (path.is_file() or path.is_dir()):
            yield source


def names_of_paths(project: Project) -> dict[str, str]:
    """Return, for each path that depends on this checkout or its user, a name that doesn't."""
    names = {path: posixpath.relpath(path, project.directory) for path in project.relative_paths}
    taken = set(names.values())
    for path, name in project.personal_paths.items():
        # ${PWD}/data is not ./data if the file is in another folder
        names.setdefault(path, posixpath.relpath(path, project.directory) if name in taken else name)
    return names
