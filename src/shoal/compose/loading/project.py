"""Loads Compose files as one project: variables, `include`, `extends`, profiles and overrides.

`stack.py` converts the project to objects of the swarm.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Map, Position, decode_text, parse_document
from shoal.compose.loading.env_files import parse_env_file
from shoal.compose.loading.environment import EnvironmentFiles, ReadFile
from shoal.compose.loading.expansion_limit import VALUES_PER_FILE, ExpansionLimit
from shoal.compose.loading.inputs import Inputs
from shoal.compose.loading.interpolation import Variables
from shoal.compose.loading.merging import merge, normalized_service, without_resets
from shoal.compose.loading.paths import Resolve, absolute_path, service_with_absolute_paths, with_absolute_paths
from shoal.compose.problems import Problems
from shoal.errors import InvalidArgument, NotFound
from shoal.model.base import Struct

SECTIONS = ("services", "networks", "volumes", "secrets", "configs")
TOP_KEYS = frozenset({*SECTIONS, "version", "name", "include", "models"})
NAME_VARIABLE = "COMPOSE_PROJECT_NAME"
PROFILES_VARIABLE = "COMPOSE_PROFILES"
_PERSONAL_FOLDERS = {"HOME": "~", "PWD": "."}
MAX_INCLUDE_DEPTH = 16
MAX_EXTENDS_DEPTH = 64


class Project(Struct):
    """A project with variables replaced, absolute paths and complete services.

    `values` is the top level of the merged file. `variables` are those of the environment and of `.env` files.
    `name_in_files`: what Compose would call the project if nobody chose a name.
    """

    name: str
    values: Any
    variables: dict[str, str]
    warnings: tuple[str, ...] = ()
    name_in_files: str = ""
    # the folder of the first file, and the paths that were written as relative ones; all are absolute here
    directory: str = "/"
    relative_paths: frozenset[str] = frozenset()
    # paths below `~` or `${PWD}`, each with a name that is the same for everybody
    personal_paths: dict[str, str] = {}
    # sources of mounts, each with a variable in it that is not set
    incomplete_paths: dict[str, str] = {}
    # all Compose files and env files, in the order in which they were read
    files: tuple[str, ...] = ()
    # those that the command has chosen, relative to `directory`, and whether a person has named them
    chosen_files: tuple[str, ...] = ()
    are_files_named: bool = True
    # with their profiles
    inactive_services: dict[str, list[str]] = {}
    inputs: Inputs = msgspec.field(default_factory=Inputs)


class Loader:
    """Loads projects.

    Args:
        read: returns the content of a file.
        environment: of the process.
        profiles: the active ones; `*` activates all.
        directory: the absolute working directory.
        name: of the project; if empty, it comes from the environment or the files.
        replaces_variables: False leaves `${NAME}` as it is and doesn't read env files.
        problems: gets the errors after which loading can go on; without it, `load` raises them.
    """

    def __init__(
        self,
        read: ReadFile,
        environment: Mapping[str, str],
        profiles: Sequence[str] = (),
        *,
        directory: str = "/",
        name: str = "",
        replaces_variables: bool = True,
        problems: Problems | None = None,
    ) -> None:
        self._raises = problems is None
        self._problems = problems or Problems()
        self._replaces_variables = replaces_variables
        self._read_file = read
        self._expansion_limit = ExpansionLimit()
        self._documents: dict[str, Map] = {}
        # files that services extend, with the variables replaced
        self._sources: dict[tuple[str, Variables], Map] = {}
        self._environment = environment
        self._profiles = frozenset(profiles)
        self._directory = directory
        self._name = name
        self._relative_paths: set[str] = set()
        self._personal_paths: dict[str, str] = {}
        self._incomplete_paths: dict[str, str] = {}
        self._files: dict[str, None] = {}
        self._warnings: dict[str, None] = {}
        self._inputs = Inputs()
        self._inactive_services: dict[str, list[str]] = {}
        self._included_variables: dict[str, str] = {}

    def load(self, paths: Sequence[str], *, env_files: Sequence[str] | None = None) -> Project:
        """Load files; later ones override earlier ones.

        Args:
            paths: of the files; `-` is standard input.
            env_files: replace `.env` next to the first file.

        Raises:
            InvalidArgument: an error in a file; names file, line and key.
            NotFound: a file does not exist.
        """
        directory = posixpath.dirname(paths[0]) if paths[0] != "-" else ""
        self._inputs.directory = self._absolute(directory)
        values = self._variables(directory, env_files, self._environment)
        documents = [(path, self._document(path)) for path in paths]
        stated = values.get(NAME_VARIABLE) or _name_in([each for _, each in documents], values)
        name, name_in_files = self._name or stated, stated or _name_of_directory(self._absolute(directory))
        values[NAME_VARIABLE] = name or name_in_files
        self._profiles |= {each.strip() for each in values.get(PROFILES_VARIABLE, "").split(",") if each.strip()}
        whole = self._assembled(documents, directory, values, 0)
        found = self._without_inactive(whole)
        if self._raises:
            self._problems.raise_any()
        return Project(
            name=name,
            values=found,
            variables=self._included_variables | values,
            warnings=tuple(self._warnings),
            name_in_files=name_in_files,
            directory=self._absolute(directory),
            relative_paths=frozenset(self._relative_paths),
            personal_paths=self._personal_paths,
            incomplete_paths=self._incomplete_paths,
            files=tuple(self._files),
            chosen_files=tuple(posixpath.relpath(self._absolute(each), self._absolute(directory)) for each in paths),
            inputs=self._inputs,
            inactive_services=self._inactive_services,
        )

    def _absolute(self, directory: str) -> str:
        return posixpath.normpath(posixpath.join(self._directory, directory))

    def _resolver(self, directory: str) -> Resolve:
        """Return a function that makes paths relative to a directory absolute."""

        def resolve(path: str) -> str:
            found = absolute_path(path, self._absolute(directory), self._environment.get("HOME", ""))
            if not path.startswith(("/", "~")):
                self._relative_paths.add(found)
            elif path.startswith("~") and found != path:
                self._personal_paths[found] = posixpath.normpath(path)
            return found

        return resolve

    def _note_mount_sources(self, variables: Variables, directory: str) -> None:
        for source, names in variables.mount_sources.items():
            path = absolute_path(source, self._absolute(directory), self._environment.get("HOME", ""))
            for name in sorted(names):
                if (value := variables.values.get(name)) is None:
                    self._incomplete_paths[path] = name
                elif name in _PERSONAL_FOLDERS and value.startswith("/") and source.startswith(value):
                    below = posixpath.relpath(path, value)
                    self._personal_paths[path] = posixpath.normpath(f"{_PERSONAL_FOLDERS[name]}/{below}")

    # -- files

    def _read(self, path: str) -> bytes:
        content = self._read_file(path)
        self._files[self._absolute(path).removeprefix(f"{self._directory}/")] = None
        self._expansion_limit.count(path, values=content.count(b"\n"), characters=len(content))
        return content

    def _variables(self, directory: str, env_files: Sequence[str] | None, outer: Mapping[str, str]) -> dict[str, str]:
        """Return the variables of a project; `outer` takes precedence over its `.env`."""
        found: dict[str, str] = {}
        for path in (posixpath.join(directory, ".env"),) if env_files is None else env_files:
            try:
                text = decode_text(self._read(path), path)
            except NotFound:
                if env_files:
                    raise
                continue
            parsed = parse_env_file(text, path, found | dict(outer), self._warn)
            self._expansion_limit.count_nested(path, parsed)
            found |= parsed
        return found | dict(outer)

    def _document(self, path: str) -> Map:
        if path not in self._documents:
            self._documents[path] = self._parsed(path)
        return self._documents[path]

    def _named_by(self, cursor: Cursor, path: str) -> Map:
        try:
            return self._document(path)
        except NotFound as error:
            raise cursor.error(f"{error.message}; create it, or correct the path") from None

    def _parsed(self, path: str) -> Map:
        document = parse_document(decode_text(self._read(path), path), path)
        for key, value in document.items():
            is_unknown = key not in TOP_KEYS and not key.startswith("x-")
            if is_unknown and isinstance(value, Map) and ("image" in value or "build" in value):
                service = Cursor(value, key, document.positions[key])
                raise service.error('a service must be below the key "services"; add that, and indent the service')
        top = Cursor(document, "", Position(file=path))
        for key, cursor in top.fields(TOP_KEYS, problems=self._problems).items():
            if key in SECTIONS:
                cursor.fields()
        version = document.pop("version", None)
        if version is not None and str(version).split(".")[0] in {"1", "2"}:
            position = document.positions["version"]
            self._warn(
                f"{path}:{position.line}: version {version} is obsolete; the file is read as a current Compose file"
            )
        return document

    def _assembled(
        self, documents: Sequence[tuple[str, Map]], directory: str, values: Mapping[str, str], depth: int
    ) -> Map:
        """Merge documents, with variables replaced, and included and extended services resolved."""
        if depth > MAX_INCLUDE_DEPTH:
            raise InvalidArgument(f"{documents[0][0]}: the file includes itself, or includes are nested too deeply")
        merged, variables = Map(), Variables(values, self._problems, self._inputs)
        for path, raw in documents:
            document = self._replaced(raw, path, variables)
            document.pop("name", None)
            included = document.pop("include", None)
            if included is not None:
                position = document.positions.get("include", Position(file=path))
                self._include(merged, Cursor(included, "include", position), directory, values, depth)
            merged = merge(merged, self._extended(document, path, variables))
        for variable in variables.unset:
            self._warn(f"the variable {variable} is not set; using an empty string")
        self._note_mount_sources(variables, directory)
        merged = with_absolute_paths(without_resets(merged), self._resolver(directory))
        return self._with_environments(merged, values)

    def _replaced(self, document: Map, path: str, variables: Variables) -> Map:
        found = Map(document, document.positions)
        if self._replaces_variables:
            found = variables.interpolate(document, "", Position(file=path))
        self._expansion_limit.count(path, values=VALUES_PER_FILE)
        self._expansion_limit.count_nested(path, found)
        return found

    def _include(self, merged: Map, included: Cursor, directory: str, outer: Mapping[str, str], depth: int) -> None:
        """Add the projects in `include`; each has its own directory and variables."""
        for entry in included.elements() if included.is_sequence else [included]:
            fields = {"path": entry}
            if entry.is_mapping:
                fields = entry.fields(frozenset({"path", "env_file", "project_directory"}))
                if "path" not in fields:
                    raise entry.error("path is missing")
            paths = [posixpath.join(directory, path) for path in fields["path"].texts()]
            if not paths:
                raise fields["path"].error("name a file to include, or remove the entry")
            if any("://" in path for path in paths):
                raise fields["path"].error("only local files can be included; download this one first")
            env_files = (
                [posixpath.join(directory, each) for each in fields["env_file"].texts()] if "env_file" in fields else []
            )
            own = posixpath.dirname(paths[0])
            if "project_directory" in fields:
                own = posixpath.join(directory, fields["project_directory"].text())
            try:
                variables = self._variables(own, env_files or None, outer)
            except NotFound as error:
                raise entry.error(f"{error.message}; create it, or correct the path") from None
            self._included_variables |= variables
            values = self._assembled(
                [(path, self._named_by(fields["path"], path)) for path in paths], own, variables, depth + 1
            )
            for section in SECTIONS:
                for key, value in (values.get(section) or {}).items():
                    if key in (merged.get(section) or ()) and merged[section][key] != value:
                        raise entry.error(f'{section}.{key} is defined differently in "{paths[0]}"; rename one of them')
            merged.update(merge(merged, values))
            merged.positions.update(values.positions)

    # -- services

    def _with_environments(self, values: Map, variables: Mapping[str, str]) -> Map:
        services = values.get("services")
        if not isinstance(services, Map) or not self._replaces_variables:
            return values
        files = EnvironmentFiles(self._read, variables, self._warn, self._problems, self._inputs)
        complete = Map(positions=services.positions)
        for name, service in services.items():
            position = services.positions.get(name, Position())
            cursor = Cursor(normalized_service(service), f"services.{name}", position)
            # env files of inactive services need not exist
            complete[name] = service
            with self._problems.caught():
                if cursor.is_mapping and self._is_active(cursor):
                    complete[name] = files.resolve(cursor)
            if isinstance(service, Map) and ("env_file" in service or "label_file" in service):
                self._expansion_limit.count_nested(position.file, complete[name])
        found = Map(values, values.positions)
        found["services"] = complete
        return found

    def _extended(self, document: Map, path: str, variables: Variables) -> Map:
        services = document.get("services")
        if not isinstance(services, Map) or not any(isinstance(s, Map) and "extends" in s for s in services.values()):
            return document
        found = Map(document, document.positions)
        found["services"] = Map(
            {name: self._resolve(name, document, path, variables, ()) for name in services}, services.positions
        )
        return found

    def _resolve(
        self, name: str, document: Map, path: str, variables: Variables, seen: tuple[tuple[str, str], ...]
    ) -> Any:
        """Return a service merged with the one it extends."""
        services = document.get("services")
        service = services.get(name) if isinstance(services, Map) else None
        if not isinstance(service, Map) or "extends" not in service:
            return service
        position = service.positions.get("extends", Position(file=path))
        extends = Cursor(service["extends"], f"services.{name}.extends", position)
        if (path, name) in seen:
            raise extends.error("the service extends itself")
        if len(seen) == MAX_EXTENDS_DEPTH:
            raise extends.error(f"more than {MAX_EXTENDS_DEPTH} services extend each other; shorten the chain")
        fields = extends.fields(frozenset({"service", "file"})) if extends.is_mapping else {"service": extends}
        if "service" not in fields:
            raise extends.error("service is missing")
        other, file = fields["service"].text(), path
        if "file" in fields:
            file = posixpath.join(posixpath.dirname(path), fields["file"].text())
        if file != path and (file, variables) not in self._sources:
            self._sources[file, variables] = self._replaced(self._named_by(fields["file"], file), file, variables)
        source = document if file == path else self._sources[file, variables]
        if other not in (source.get("services") or {}):
            raise extends.error(f'{file} has no service "{other}"')
        base = self._resolve(other, source, file, variables, (*seen, (path, name)))
        self._expansion_limit.count_nested(path, base)
        if isinstance(base, Map) and file != path:
            base = service_with_absolute_paths(base, self._resolver(posixpath.dirname(file)))
            base = _with_optional_dependencies(base)
        own = Map({key: value for key, value in service.items() if key != "extends"}, service.positions)
        return merge(base, own, ("services", name))

    # -- profiles

    def _is_active(self, service: Cursor) -> bool:
        profiles = service.field("profiles") if service.is_mapping else None
        wanted = profiles.texts() if profiles is not None else []
        return not wanted or "*" in self._profiles or bool(self._profiles.intersection(wanted))

    def _without_inactive(self, values: Map) -> Map:
        """Remove services without an active profile."""
        services = values.get("services")
        if not isinstance(services, Map):
            return values
        active = Map(positions=services.positions)
        for name, service in services.items():
            if self._is_active(Cursor(service, f"services.{name}", services.positions.get(name, Position()))):
                active.positions[name] = services.positions.get(name, Position())
                active[name] = found = normalized_service(service)
                if isinstance(found, Map):
                    found.pop("profiles", None)  # the output would otherwise need them again
            else:
                self._inactive_services[name] = list(Cursor(service["profiles"], "", Position()).texts())
        _check_dependencies(active, services)
        complete = Map(values, values.positions)
        complete["services"] = active
        return complete

    def _warn(self, text: str) -> None:
        self._warnings[text] = None


def _check_dependencies(active: Map, services: Map) -> None:
    """Raise InvalidArgument if an active service awaits the health or completion of one without an active profile."""
    for name, service in active.items():
        dependencies = Cursor(service, f"services.{name}", active.positions[name]).fields().get("depends_on")
        if dependencies is None or not dependencies.is_mapping:
            continue
        for other, dependency in dependencies.fields().items():
            condition = dependency.field("condition") if dependency.is_mapping else None
            if condition is None or condition.value == "service_started":
                continue  # the conversion warns of it
            required = dependency.field("required")
            if other in services and other not in active and (required is None or required.boolean()):
                profiles = " or ".join(Cursor(services[other]["profiles"], "", active.positions[name]).texts())
                raise dependency.error(f"{other} is inactive; add --profile {profiles}, or remove the dependency")


def _name_in(documents: Sequence[Map], values: Mapping[str, str]) -> str:
    """Return the top-level `name`; the last file with one counts."""
    names = [str(document["name"]) for document in documents if document.get("name")]
    try:
        return Variables(values).text(names[-1]) if names else ""
    except ValueError:
        return ""  # reported with its position later, when all variables are replaced


def _name_of_directory(directory: str) -> str:
    return re.sub(r"[^a-z0-9_-]", "", posixpath.basename(directory).lower()).lstrip("_-")


def _with_optional_dependencies(service: Map) -> Any:
    """Return a service from another file, with optional dependencies: they may not be part of this project."""
    found = normalized_service(service)
    dependencies = found.get("depends_on")
    if isinstance(dependencies, Map):
        found["depends_on"] = Map(
            {
                name: Map({**(each or {}), "required": False}) if isinstance(each, Map | None) else each
                for name, each in dependencies.items()
            },
            dependencies.positions,
        )
    return found
