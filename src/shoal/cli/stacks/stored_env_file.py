"""Puts a stack's stored variables in the place of its project's `.env`, and says so."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Sequence

import click

from shoal.cli.windows import local_path, posix_path
from shoal.compose.loading.project import NAME_VARIABLE, Project
from shoal.compose.loading.selection import Selection
from shoal.compose.loading.stored_variables import StoredEnvFile
from shoal.core.effects.wording import listed_names
from shoal.language.texts import counted


def as_env_file(text: str, chosen: Selection) -> StoredEnvFile:
    """A `.env` that the command names with --env-file is read from the disk."""
    replaced = _places(chosen.replaced_files) - _places(chosen.env_files)
    return StoredEnvFile(text, lambda path: not replaced.isdisjoint(_places([path])))


def _places(paths: Sequence[str]) -> set[str]:
    """`${PWD}/.env` may lead through a link to the project. The file itself may be a link to another env file."""
    files = (posix_path(os.path.abspath(local_path(path))) for path in paths)  # noqa: PTH100
    return {f"{os.path.realpath(local_path(folder))}/{name}" for folder, name in map(posixpath.split, files)}


def announce_stored(project: Project, *, err: bool = False) -> None:
    if project.stored is None:
        return
    line = f"Using {counted(len(project.stored.variables), 'stored variable')} of {project.name} in place of .env"
    if overridden := project.stored.values.keys() - project.names_from_stored - {NAME_VARIABLE}:
        line += f"; the shell or --env-file overrides {listed_names(overridden)}"
    click.echo(line, err=err)
