"""Chooses the files of a project, from the flags, Compose's own variables and the default names."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from shoal.compose.loading.default_names import DEFAULT_FILES, searched_folders
from shoal.compose.loading.env_files import parse_env_file
from shoal.compose.loading.environment import ReadFile
from shoal.compose.loading.stored_variables import STORED
from shoal.errors import InvalidArgument
from shoal.lib.user_text import decode_text
from shoal.model.stacks.effects import Effect, file_advice

# in Compose's order of preference
_OVERRIDES = (
    "compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml",
)  # fmt: skip


class Selection(NamedTuple):
    """Later files override earlier ones. `replaced_files`: the `.env` files for which stored variables stand."""

    files: Sequence[str]
    env_files: Sequence[str]
    advice: Sequence[Effect] = ()
    are_files_named: bool = True
    replaced_files: Sequence[str] = ()


class Disk(NamedTuple):
    """`separator` stands between the paths of a list on this system. `directory` is the current one."""

    read: ReadFile
    has_file: Callable[[str], bool]
    separator: str = ":"
    directory: str = "/"


def is_switched_on(variables: Mapping[str, str], name: str) -> bool:
    return variables.get(name, "").lower() in ("1", "t", "true")


def select_files(given: Selection, environment: Mapping[str, str], disk: Disk) -> Selection:
    """Complete what the flags have `given`. Raises InvalidArgument."""
    named = given.env_files or _split(environment.get("COMPOSE_ENV_FILES", ""), ",")

    def env_files(*directories: str) -> Sequence[str]:
        if named or is_switched_on(environment, "COMPOSE_DISABLE_ENV_FILE"):
            return named
        paths = dict.fromkeys(posixpath.normpath(posixpath.join(each, ".env")) for each in directories)
        return list(filter(disk.has_file, paths))

    if given.files:
        return Selection(given.files, env_files(posixpath.dirname(given.files[0])))
    if files := _listed_files("", _variables(env_files(""), environment, disk), disk):
        return Selection(files, env_files(posixpath.dirname(files[0]), ""))
    folder = _nearest_project_folder(disk)
    advice = []
    if folder and not named and env_files(""):
        text = (
            f"the .env of this folder comes before that of the project, as with Compose; if it isn't meant for "
            f"the stack, run this in {folder}"
        )
        advice.append(file_advice(text))
    # Compose overlooks this from a subfolder, and takes the files for development instead
    if folder and (files := _listed_files(folder, _variables(env_files(folder), environment, disk), disk)):
        return Selection(files, env_files(posixpath.dirname(files[0]), folder, ""), advice)
    in_folder = disk._replace(has_file=lambda name: disk.has_file(posixpath.join(folder, name)))
    names = _default_files(in_folder)
    files = [posixpath.join(folder, name) for name in names]
    advice += map(file_advice, _differences_from_compose(names, in_folder))
    return Selection(files, env_files(folder, ""), advice, are_files_named=False)


def select_with_stored(given: Selection, environment: Mapping[str, str], disk: Disk, stored: str) -> Selection:
    """Like `select_files`, with the text of a stack's stored variables in place of any `.env`."""
    named = given.env_files or _split(environment.get("COMPOSE_ENV_FILES", ""), ",")
    variables = _variables(named, environment, disk, parse_env_file(stored, STORED, environment))
    folders = []
    if given.files:
        chosen = Selection(given.files, named)
    elif _listed_names(variables, disk):
        folders.append(_folder_of_listed_files(variables, disk))
        chosen = Selection(_listed_files(folders[0], variables, disk), named)
    else:
        chosen = select_files(Selection((), named), {**environment, "COMPOSE_DISABLE_ENV_FILE": "1"}, disk)
    folders.append(posixpath.dirname(chosen.files[0]))
    return chosen._replace(replaced_files=[posixpath.join(folder, ".env") for folder in folders])


def _folder_of_listed_files(variables: Mapping[str, str], disk: Disk) -> str:
    """No `.env` shows where a stored COMPOSE_FILE starts from, so it is the nearest folder that has those files."""
    here = PurePosixPath(disk.directory)
    for path in searched_folders(here, disk.has_file):
        folder = "" if path == here else str(path)
        if all(disk.has_file(posixpath.join(folder, name)) for name in _listed_names(variables, disk)):
            return folder
        # the project further up is another one
        if any(disk.has_file(posixpath.join(folder, name)) for name in DEFAULT_FILES):
            return folder
    return ""


def _listed_names(variables: Mapping[str, str], disk: Disk) -> list[str]:
    return _split(variables.get("COMPOSE_FILE", ""), variables.get("COMPOSE_PATH_SEPARATOR") or disk.separator)


def _listed_files(folder: str, variables: Mapping[str, str], disk: Disk) -> list[str]:
    files = [name if name == "-" else posixpath.join(folder, name) for name in _listed_names(variables, disk)]
    if missing := [file for file in files if file != "-" and not disk.has_file(file)]:
        raise InvalidArgument(f"COMPOSE_FILE: there is no file {missing[0]}; correct the variable, or use -c")
    return files


def _split(text: str, separator: str) -> list[str]:
    return [each.strip() for each in text.split(separator) if each.strip()]


def _variables(
    paths: Sequence[str], environment: Mapping[str, str], disk: Disk, stored: Mapping[str, str] | None = None
) -> dict[str, str]:
    found = dict(stored or {})
    for path in paths:
        found |= parse_env_file(decode_text(disk.read(path), path), path, environment, earlier=found)
    return {**found, **environment}


def _nearest_project_folder(disk: Disk) -> str:
    """Return the first folder from here upwards that has a Compose file; an empty text for the current one."""
    here = PurePosixPath(disk.directory)
    for path in searched_folders(here, disk.has_file):
        folder = "" if path == here else str(path)
        if any(disk.has_file(posixpath.join(folder, name)) for name in DEFAULT_FILES):
            return folder
    raise InvalidArgument(f"no Compose file found here; name one with -c, or create {DEFAULT_FILES[0]}")


def _default_files(disk: Disk) -> list[str]:
    first = next(filter(disk.has_file, DEFAULT_FILES))
    return [first, *filter(disk.has_file, [first.replace(".", ".override.")])]


def _differences_from_compose(files: Sequence[str], disk: Disk) -> Iterator[str]:
    """Compose's choice differs for some mixtures of names. Following it would change stacks that are deployed."""
    first = files[0]
    for override in files[1:]:
        yield f"{override} is merged, as by Compose; if it is meant for development, leave it out with -c {first}"
    of_compose = next(filter(disk.has_file, _OVERRIDES), first)
    if of_compose not in files:
        yield f"{of_compose} is not read, unlike with Compose; to merge it, use -c {first} -c {of_compose}"
    if first == "docker-compose.yaml" and disk.has_file("docker-compose.yml"):
        yield f"{first} is read, where Compose prefers docker-compose.yml; choose one with -c"
