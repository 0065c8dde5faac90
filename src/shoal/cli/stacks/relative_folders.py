"""Replaces the paths that relative folders have in this checkout by those that the swarm has for the stack."""

from __future__ import annotations

import copy
import posixpath

import click

from shoal.cli.session import STATUS_NOT_FOUND
from shoal.client.connection import Client, RemoteError
from shoal.compose.converting.folders import bind_mounts, looks_like_folder
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.settings.service import SHARED_DATA
from shoal.language.host_paths import is_within
from shoal.model.base import replace


def with_stack_folders(client: Client, project: Project, stack: Stack) -> Stack:
    services, known = copy.deepcopy(stack.services), _names_of_paths(project)
    mounts = [(spec, each) for spec in services.values() for each in bind_mounts(spec)]
    mounts = [(spec, each) for spec, each in mounts if each["Source"] in known]
    written = [each for _, each in mounts if not each.get("ReadOnly")]
    outer = {
        each["Source"]
        for each in written
        if each["Source"] in stack.folders or looks_like_folder(each["Source"], each["Target"])
    }
    # a folder that is only read may have one inside that is written
    outer.update(project.relative_paths.intersection(stack.folders))
    mounts = [(spec, each) for spec, each in mounts if any(is_within(each["Source"], path) for path in outer)]
    if not mounts:
        return stack
    names = {each["Source"]: known[each["Source"]] for _, each in mounts}
    folders = [
        {
            "Name": names[each["Source"]],
            "Path": each["Source"],
            "Service": spec["Name"],
            "Target": each["Target"],
            "IsShared": SHARED_DATA.of(spec["Labels"]),
        }
        for spec, each in mounts
    ]
    try:
        found = client.post(f"/shoal/stacks/{stack.name}/folders", {"Folders": folders})
    except RemoteError as error:
        # a manager of an earlier version
        if error.http_status != STATUS_NOT_FOUND:
            raise
        return stack
    paths = {own: found[name]["Path"] for own, name in names.items()}
    for own, name in names.items():
        if found[name].get("IsSeparated"):
            click.echo(
                f"warning: {own} has the data of another stack, so ./{name} of this stack is {paths[own]}; "
                "to use that data instead, write its absolute path",
                err=True,
            )
        elif paths[own] != own:
            click.echo(f"Folder {name if name.startswith('~') else f'./{name}'} stays at {paths[own]}")
    for _, mount in mounts:
        mount["Source"] = paths[mount["Source"]]
    return replace(
        stack,
        services=services,
        folders=tuple(paths.get(each, each) for each in stack.folders),
        incomplete_paths={paths.get(own, own): name for own, name in stack.incomplete_paths.items()},
        filled_paths=tuple(each["Path"] for each in found.values() if each.get("IsFilled")),
        relative_folders={name: paths[own] for own, name in names.items()},
    )


def _names_of_paths(project: Project) -> dict[str, str]:
    names = {path: posixpath.relpath(path, project.directory) for path in project.relative_paths}
    taken = set(names.values())
    for path, name in project.personal_paths.items():
        # ${PWD}/data is not ./data if the file is in another folder
        names.setdefault(path, posixpath.relpath(path, project.directory) if name in taken else name)
    return names
