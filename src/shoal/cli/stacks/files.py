"""Reads Compose files from disk and loads them as a stack."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any, cast

import click

from shoal.cli.effects import print_effects
from shoal.cli.stacks.git.view import followed
from shoal.cli.stacks.stored_env_file import as_env_file
from shoal.cli.windows import local_path, posix_path
from shoal.compose.loading.project import Loader, Project
from shoal.compose.loading.selection import Disk, Selection, select_files, select_with_stored
from shoal.compose.loading.stored_variables import env_file_text
from shoal.compose.problems import Problems
from shoal.compose.recipes.expansion import with_recipes
from shoal.compose.stack import Stack, make_stack
from shoal.errors import InvalidArgument, NotFound
from shoal.lib.user_files import read_limited
from shoal.model.base import replace
from shoal.model.stacks.effects import Effect
from shoal.model.variables import StoredVariables

# for checking files that aren't being deployed
_ANY_NAME = "stack"


def read_file(path: str) -> bytes:
    """Return the content of a file, or of standard input for `-`.

    Raises:
        NotFound: the file doesn't exist.
        InvalidArgument: the file can't be read, or is too large.
    """
    if path == "-":
        return read_limited(sys.stdin.buffer, path)
    file = Path(local_path(path)).expanduser()
    try:
        file = followed(file)
        if file.is_dir():
            raise NotFound(f"{path}: this is a directory, not a file")
        with file.open("rb") as stream:
            return read_limited(stream, path)
    except FileNotFoundError:
        raise NotFound(f"{path}: there is no such file") from None
    except OSError as error:
        raise InvalidArgument(f"{path}: {error.strerror}") from None


def read_once() -> Callable[[str], bytes]:
    """Return the command's `read_file`. A file may be a pipe, and a command may load the project for its name first."""
    context, read = click.get_current_context(silent=True), cache(read_file)
    return read if context is None else cast("Callable[[str], bytes]", context.meta.setdefault("read_file", read))


def choose_files(
    files: Sequence[str],
    env_files: Sequence[str],
    stored: StoredVariables | None = None,
    read: Callable[[str], bytes] | None = None,
) -> Selection:
    """Complete what the flags name. Raises like `load_project`."""
    given = Selection([posix_path(part) for value in files for part in value.split(",") if part], env_files)
    disk = Disk(read or read_once(), _is_file, os.pathsep, posix_path(str(Path.cwd())))
    if stored is None:
        return select_files(given, os.environ, disk)
    return select_with_stored(given, os.environ, disk, env_file_text(stored.values))


def load_project(
    files: Sequence[str],
    env_files: Sequence[str],
    profiles: Sequence[str],
    *,
    name: str = "",
    replaces_variables: bool = True,
    problems: Problems | None = None,
    variables: Mapping[str, str] | None = None,
    stored: StoredVariables | None = None,
) -> Project:
    """Load a project.

    Args:
        files: the Compose files; if empty, those of COMPOSE_FILE, or with a default name here or further up.
        env_files: replace `.env` next to the first file.
        profiles: to activate instead of those of COMPOSE_PROFILES.
        name: of the project; if empty, it comes from the environment or the files.
        replaces_variables: False leaves `${NAME}` as it is.
        problems: gets the errors after which loading can go on; without it, they are raised.
        variables: override those of the environment.
        stored: the stack's variables, which take the place of `.env`.

    Raises:
        InvalidArgument: an error in a file.
        NotFound: a file doesn't exist.
    """
    read, directory = read_once(), posix_path(str(Path.cwd()))
    chosen = choose_files(files, env_files, stored, read)
    loader = Loader(
        read,
        {**os.environ, **(variables or {})},
        profiles,
        directory=directory,
        name=name,
        replaces_variables=replaces_variables,
        problems=problems,
        stored=None if stored is None else as_env_file(env_file_text(stored.values), chosen),
    )
    project = loader.load([posix_path(path) for path in chosen.files], env_files=chosen.env_files)
    return replace(
        project,
        advice=(*chosen.advice, *project.advice),
        are_files_named=chosen.are_files_named,
        stored=stored,
        replaced_files=tuple(chosen.replaced_files),
    )


def _is_file(path: str) -> bool:
    """Password managers provide `.env` as a named pipe, and a virtual environment may have that name too."""
    file = Path(local_path(path)).expanduser()
    return file.exists() and not file.is_dir()


def load_stack(
    name: str,
    files: Sequence[str],
    env_files: Sequence[str],
    profiles: Sequence[str],
    problems: Problems,
    *,
    builds: bool = False,
    stored: StoredVariables | None = None,
) -> tuple[Project, Stack]:
    """Load a stack. Its advice is printed only before an error, since an unset variable is often its cause.

    Errors go to `problems` as long as the rest of the stack can be checked. Otherwise, raises like `load_project`.
    """
    advice: Sequence[Effect] = ()
    try:
        project = load_project(files, env_files, profiles, name=name, problems=problems, stored=stored)
        advice = project.advice
        project = with_recipes(project)
        stack = make_stack(project, name or _ANY_NAME, read_file, builds, problems)
    except InvalidArgument as error:
        print_effects(advice)
        raise InvalidArgument("\n".join(dict.fromkeys([*problems.messages, *error.message.split("\n")]))) from None
    return project, stack


def read_project(given: Mapping[str, Any], stored: StoredVariables | None = None) -> Project:
    """Load the project that a command's flags name, for its names. Whoever deploys it reports its errors."""
    files = (given.get(key, ()) for key in ("compose_file", "env_file", "profile"))
    return load_project(*files, problems=Problems(), stored=stored)
