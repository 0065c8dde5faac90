"""Reads Compose files from disk and loads them as a stack."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import BinaryIO

import click

from shoal.compose.builds import ImageBuild, image_builds
from shoal.compose.project import Loader, Project
from shoal.compose.stack import Stack, make_stack
from shoal.errors import InvalidArgument, NotFound

DEFAULT_FILES = ("compose.yaml", "compose.yml", "docker-compose.yaml", "docker-compose.yml")
MAX_FILE_BYTES = 4 << 20


def read_file(path: str) -> bytes:
    """Return the content of a file, or of standard input for `-`.

    Raises:
        NotFound: the file doesn't exist.
        InvalidArgument: the file can't be read, or is too large.
    """
    if path == "-":
        return _read_whole(sys.stdin.buffer, path)
    file = Path(path).expanduser()
    try:
        if file.is_dir():
            raise NotFound(f"{path}: this is a directory, not a file")
        with file.open("rb") as stream:
            return _read_whole(stream, path)
    except FileNotFoundError:
        raise NotFound(f"{path}: there is no such file") from None
    except OSError as error:
        raise InvalidArgument(f"{path}: {error.strerror}") from None


def _read_whole(stream: BinaryIO, path: str) -> bytes:
    # pipes and devices have no size to ask for
    content = stream.read(MAX_FILE_BYTES + 1)
    if len(content) > MAX_FILE_BYTES:
        raise InvalidArgument(f"{path}: the file is larger than {MAX_FILE_BYTES >> 20} MiB; split it")
    return content


def load_project(
    files: Sequence[str],
    env_files: Sequence[str],
    profiles: Sequence[str],
    *,
    name: str = "",
    replaces_variables: bool = True,
) -> Project:
    """Load a project.

    Args:
        files: the Compose files; if empty, the one with a default name in the current directory.
        env_files: replace `.env` next to the first file.
        profiles: to activate in addition to those of COMPOSE_PROFILES.
        name: of the project; if empty, it comes from the environment or the files.
        replaces_variables: False leaves `${NAME}` as it is.

    Raises:
        InvalidArgument: an error in a file.
        NotFound: a file doesn't exist.
    """
    paths = [part for each in files for part in each.split(",") if part]
    if not paths:
        paths = [each for each in DEFAULT_FILES if Path(each).exists()][:1]
        if not paths:
            raise InvalidArgument(f"no Compose file found here; name one with -c, or create {DEFAULT_FILES[0]}")
        override = Path(paths[0]).with_suffix(f".override{Path(paths[0]).suffix}")
        paths += [str(override)] if override.exists() else []
    loader = Loader(
        read_file,
        os.environ,
        profiles,
        directory=str(Path.cwd()),
        name=name,
        replaces_variables=replaces_variables,
    )
    return loader.load(paths, env_files=env_files)


def load_stack(
    name: str, files: Sequence[str], env_files: Sequence[str], profiles: Sequence[str], *, builds: bool = False
) -> tuple[Stack, tuple[ImageBuild, ...]]:
    """Load a stack, and with `builds` what to build for it, printing warnings to standard error.

    Raises like `load_project`.
    """
    project = load_project(files, env_files, profiles, name=name)
    warnings = project.warnings
    try:
        stack = make_stack(project, name, read_file, builds)
        warnings = stack.warnings
    finally:
        # print them before an error, too: an unset variable is often its cause
        for warning in warnings:
            click.echo(f"warning: {warning}", err=True)
    return stack, image_builds(project, name) if builds else ()
