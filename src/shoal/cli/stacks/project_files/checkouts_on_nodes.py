"""Refuses a read-only mount through which a node would show what must stay in the checkout.

Somebody deploys on a node, with `${PWD}:/www:ro` or with the checkout's absolute path. Nothing is sent then, so nothing
can be left out.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterator

import msgspec

from shoal.cli.stacks.git.checkout import resolved
from shoal.cli.stacks.git.work_trees import work_tree_of
from shoal.cli.stacks.project_files.ignored_files import paths_within, unnamed_in_mount
from shoal.cli.stacks.project_files.left_out import choice_line
from shoal.cli.stacks.project_files.private_files import withheld_files
from shoal.cli.stacks.project_files.uploads import shown
from shoal.cli.stacks.project_files.writable import identity_of
from shoal.cli.stacks.state import CurrentStack
from shoal.compose.converting.folders import bind_mounts
from shoal.compose.file_choices import SEND
from shoal.compose.loading.project import Project
from shoal.compose.stack import Stack
from shoal.core.losses.generated import is_leftover
from shoal.language.host_paths import is_data_folder
from shoal.model.containers.project_files import NODE, PROJECT, MountAnswer, MountQuestion
from shoal.model.stacks.effects import Effect, obstacle

_NAMING = (SEND, PROJECT, NODE)


def exposed_file_obstacles(project: Project, stack: Stack, current: CurrentStack) -> list[Effect]:
    """`stack`: without the mounts that have become copies. Raises InvalidArgument."""
    exposed = {source: files for source in _sources(project, stack) if (files := _unnamed(project, stack, source))}
    if not exposed:
        return []
    questions = [MountQuestion(source=source, name=posixpath.relpath(source, project.directory)) for source in exposed]
    answers = msgspec.convert(current.compare_mounts(msgspec.to_builtins(questions)), list[MountAnswer])
    obstacles = []
    for source in sorted({each.source for each in answers if each.identity == identity_of(resolved(each.source))}):
        folder = posixpath.relpath(source, project.directory)
        names = [shown(posixpath.normpath(posixpath.join(folder, path))) for path in exposed[source]]
        text = (
            f"this can't be kept out of {source}, since a node mounts this very folder: mount a folder that lacks it, "
            f"or add {choice_line(names, SEND)} to the file if the service may have it"
        )
        obstacles.append(obstacle(object_kind="file", name=", ".join(names), text=text))
    return obstacles


def _sources(project: Project, stack: Stack) -> Iterator[str]:
    """Yield the folders of this checkout that are only read. `WritableMounts` judges the stack's relative folders."""
    mounts = [mount for spec in stack.services.values() for mount in bind_mounts(spec)]
    written = {mount["Source"] for mount in mounts if not mount.get("ReadOnly")}
    relative = {
        path
        for name, path in stack.relative_folders.items()
        if posixpath.normpath(posixpath.join(project.directory, name)) in project.relative_paths
    }
    folder = resolved(project.directory)
    tree = work_tree_of(folder)
    for source in {mount["Source"] for mount in mounts} - written - relative:
        root = resolved(source)
        # whoever mounts `/home` for a backup means all of it
        is_around = tree is not None and root.is_relative_to(tree.top) and folder.is_relative_to(root)
        if (is_around or root.is_relative_to(folder)) and is_data_folder(source) and root.is_dir():
            yield source


def _unnamed(project: Project, stack: Stack, source: str) -> list[str]:
    withheld = [file for file in withheld_files(project, stack, _NAMING) if file.exists()]
    ignored = [path for path in unnamed_in_mount(project, stack, source, _NAMING) if not is_leftover(path)]
    return sorted({*paths_within(resolved(source), withheld), *ignored})
