"""Reads `x-shoal-files`: what a user has decided about the files of its mounts. Compose ignores that key."""

from __future__ import annotations

import posixpath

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
            if not any(is_within(path, each) for each in project.relative_paths):
                raise cursor.error("no service mounts this path: write it as in volumes, such as ./jobs/nightly.py")
            found[path] = cursor.text()
    return found
