"""Reads `x-shoal-files`: what a user has decided about the files of its mounts. Compose ignores that key."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Position
from shoal.compose.loading.project import Project
from shoal.compose.problems import Problems
from shoal.language.host_paths import is_within
from shoal.model.containers.project_files import NODE, PROJECT

KEY = "x-shoal-files"
SEND = "send"
# a read-only mount gets only the files of the checkout, although the stack has that folder on a node
COPY = "copy"
# no folder around the path gets it
OMIT = "omit"


def file_choices(project: Project, problems: Problems) -> dict[str, str]:
    """Return SEND, OMIT, COPY, PROJECT or NODE by absolute path."""
    section, found = Cursor(project.values, "", Position()).field(KEY), {}
    with problems.caught():
        for name, cursor in (section.fields() if section is not None else {}).items():
            path = posixpath.normpath(posixpath.join(project.directory, name))
            if cursor.value not in (SEND, OMIT, COPY, PROJECT, NODE):
                raise cursor.error(f"use {SEND}, {OMIT}, {COPY}, {PROJECT} or {NODE}")
            if not any(is_within(path, each) for each in _used_folders(project)):
                raise cursor.error(
                    "no service mounts this path, or builds from it: write it as in volumes, such as ./jobs/nightly.py"
                )
            found[path] = cursor.text()
    return found


def _used_folders(project: Project) -> Iterator[str]:
    """Yield the paths of mounts and contexts, however they are written."""
    yield from project.relative_paths
    for service in (project.values.get("services") or {}).values():
        if not isinstance(service, Mapping):
            continue
        build, mounts = service.get("build"), service.get("volumes")
        sources = [build.get("context")] if isinstance(build, Mapping) else []
        for mount in mounts if isinstance(mounts, list) else ():
            sources.append(mount.get("source") if isinstance(mount, Mapping) else str(mount).partition(":")[0])
        yield from (posixpath.normpath(each) for each in sources if isinstance(each, str) and each.startswith("/"))
