"""Loads Compose files as one project. The order of the steps decides what a service gets, and it is Compose's.

For each document of each file:

1. Parse it, and note the keys that are tagged `!reset` or `!override` (`documents.py`).
2. Replace its variables (`interpolation.py`).
3. Bring every value into one form (`forms.py`).
4. Merge it over the projects that it includes. Each of those goes through steps 1 to 6, with its own folder and `.env`.
5. Merge its services over those that they extend (`extending.py`).
6. Merge it over the earlier documents (`merging.py`). In steps 4 to 6, a tagged key first removes the earlier value.

Then once, for the whole project:

7. Make paths absolute (`paths.py`).
8. Leave out the services of inactive profiles (`profiles.py`).
9. Read env files, and give values to the variables and build arguments that are only named (`environment.py`).

`stack.py` converts the result to objects of the swarm.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Document, Map, Position, parse_documents
from shoal.compose.loading.env_files import parse_env_file
from shoal.compose.loading.environment import EnvironmentFiles, ReadFile, with_known_values
from shoal.compose.loading.expansion_limit import VALUES_PER_FILE, ExpansionLimit
from shoal.compose.loading.extending import Extender, Source, with_optional_dependencies
from shoal.compose.loading.forms import in_one_form
from shoal.compose.loading.inputs import Inputs
from shoal.compose.loading.interpolation import Variables
from shoal.compose.loading.merging import merge, without, without_repetitions
from shoal.compose.loading.paths import absolute_path, seen_from_outside, with_paths
from shoal.compose.loading.profiles import active_profiles, split_by_profiles
from shoal.compose.loading.stored_variables import STORED, StoredEnvFile
from shoal.compose.problems import Problems
from shoal.errors import InvalidArgument, NotFound
from shoal.lib.user_text import decode_text
from shoal.model.base import Struct
from shoal.model.stacks.effects import Effect, file_advice
from shoal.model.variables import StoredVariables

SECTIONS = ("services", "networks", "volumes", "secrets", "configs")
TOP_KEYS = frozenset({*SECTIONS, "version", "name", "include", "models", "jobs"})
NAME_VARIABLE = "COMPOSE_PROJECT_NAME"
_PERSONAL_FOLDERS = {"HOME": "~", "PWD": "."}
MAX_INCLUDE_DEPTH = 16


class Project(Struct):
    """A project with variables replaced, absolute paths and complete services.

    `values` is the top level of the merged file. `variables` are those of the environment and of `.env` files.
    `name_in_files`: what Compose would call the project if nobody chose a name.
    """

    name: str
    values: Any
    variables: dict[str, str]
    advice: tuple[Effect, ...] = ()
    name_in_files: str = ""
    # the same without COMPOSE_PROJECT_NAME; as it is written, with any variables
    default_name: str = ""
    # the folder of the first file, and the paths that were written as relative ones; all are absolute here
    directory: str = "/"
    relative_paths: frozenset[str] = frozenset()
    # paths below `~` or `${PWD}`, each with a name that is the same for everybody
    personal_paths: dict[str, str] = {}
    # sources of mounts, each with a variable in it that is not set
    incomplete_paths: dict[str, str] = {}
    # all Compose files and env files, in the order in which they were read
    files: tuple[str, ...] = ()
    # the env files, also of inactive services, and the files of secrets; they need not exist
    private_files: frozenset[str] = frozenset()
    # those that the command has chosen, relative to `directory`, and whether a person has named them
    chosen_files: tuple[str, ...] = ()
    are_files_named: bool = True
    # with their profiles
    inactive_services: dict[str, list[str]] = {}
    inputs: Inputs = msgspec.field(default_factory=Inputs)
    # the active ones
    profiles: tuple[str, ...] = ()
    # by `secrets.NAME` or `configs.NAME`: the variables of the included project that defines that object
    variables_of_objects: dict[str, Mapping[str, str]] = {}
    # what has taken the place of `.env`, those of its variables that nothing overrides, and the paths of such files
    stored: StoredVariables | None = None
    names_from_stored: frozenset[str] = frozenset()
    replaced_files: tuple[str, ...] = ()

    def variable_of(self, section: str, key: str, name: str) -> str | None:
        """Return the variable that a secret or config names in `environment`."""
        own = self.variables_of_objects.get(f"{section}.{key}", {})
        return own.get(name, self.variables.get(name))


class Loader:
    """Loads projects.

    Args:
        read: returns the content of a file.
        environment: of the process.
        profiles: the active ones, instead of those in COMPOSE_PROFILES; `*` activates all.
        directory: the absolute working directory.
        name: of the project; if empty, it comes from the environment or the files.
        replaces_variables: False leaves `${NAME}` as it is and doesn't read env files.
        problems: gets the errors after which loading can go on; without it, `load` raises them.
        stored: the stack's variables, which come before those of any env file.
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
        stored: StoredEnvFile | None = None,
    ) -> None:
        self._stored = stored
        self._raises = problems is None
        self._problems = problems or Problems()
        self._replaces_variables = replaces_variables
        self._read_file = read
        self._expansion_limit = ExpansionLimit()
        self._documents: dict[str, list[Document]] = {}
        self._environment = environment
        self._profiles = profiles
        self._directory = directory
        self._name = name
        self._relative_paths: set[str] = set()
        self._personal_paths: dict[str, str] = {}
        self._incomplete_paths: dict[str, str] = {}
        self._files: dict[str, None] = {}
        self._private_files: set[str] = set()
        self._advice: dict[Effect, None] = {}
        self._inputs = Inputs()
        self._inherited_dependencies: set[str] = set()
        self._included_variables: dict[str, str] = {}
        self._variables_of_objects: dict[str, Mapping[str, str]] = {}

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
        stored_text = self._stored.text if self._stored else ""
        stored = parse_env_file(stored_text, STORED, self._environment)
        values = self._variables(directory, env_files, self._environment, stored)
        documents = [document.values for path in paths for document in self._parsed(path)]
        stated = values.get(NAME_VARIABLE) or _name_in(documents, values)
        name, name_in_files = self._name or stated, stated or _name_of_directory(self._absolute(directory))
        values[NAME_VARIABLE] = name or name_in_files
        profiles = active_profiles(self._profiles, values)
        found = self._merged(paths, directory, values, depth=0)
        found = with_paths(found, partial(self._noted_path, directory))
        self._private_files.update(map(self._absolute, _private_files_in(found)))
        found, inactive_services = split_by_profiles(found, profiles, self._inherited_dependencies)
        missing = {name for name in self._inherited_dependencies if name not in (found.get("services") or ())}
        found = _with_services(found, partial(with_optional_dependencies, missing=missing, warn=self._warn))
        if self._replaces_variables:
            found = self._with_environments(found, values)
        if self._raises:
            self._problems.raise_any()
        return Project(
            name=name,
            values=found,
            variables=self._included_variables | values,
            advice=tuple(self._advice),
            name_in_files=name_in_files,
            default_name=_written_name(documents) or _name_of_directory(self._absolute(directory)),
            directory=self._absolute(directory),
            relative_paths=frozenset(self._relative_paths),
            personal_paths=self._personal_paths,
            incomplete_paths=self._incomplete_paths,
            files=tuple(self._files),
            private_files=frozenset(self._private_files),
            chosen_files=tuple(posixpath.relpath(self._absolute(each), self._absolute(directory)) for each in paths),
            inputs=self._inputs,
            inactive_services=inactive_services,
            profiles=profiles,
            variables_of_objects=self._variables_of_objects,
            names_from_stored=frozenset(name for name in stored if stored[name] == values[name]),
        )

    def _absolute(self, directory: str) -> str:
        return posixpath.normpath(posixpath.join(self._directory, directory))

    def _noted_path(self, directory: str, path: str) -> str:
        """Return the absolute form of a path, and remember how it was written."""
        found = absolute_path(path, self._absolute(directory), self._environment.get("HOME", ""))
        if not path.startswith(("/", "~")):
            self._relative_paths.add(found)
        elif path.startswith("~") and found != path:
            self._personal_paths[found] = posixpath.normpath(path)
        return found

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

    def _is_stored(self, path: str) -> bool:
        return self._stored is not None and self._stored.replaces(self._absolute(path))

    def _read(self, path: str) -> bytes:
        if self._stored is not None and self._is_stored(path):
            content = self._stored.text.encode()
        else:
            content = self._read_file(path)
            self._files[self._absolute(path).removeprefix(f"{self._directory}/")] = None
        self._expansion_limit.count(path, values=content.count(b"\n"), characters=len(content))
        return content

    def _variables(
        self, directory: str, env_files: Sequence[str] | None, outer: Mapping[str, str], stored: Mapping[str, str]
    ) -> dict[str, str]:
        """Return the variables of a project; `outer` takes precedence over its env files, and these over `stored`."""
        found = dict(stored)
        for path in (posixpath.join(directory, ".env"),) if env_files is None else env_files:
            self._private_files.add(self._absolute(path))
            try:
                text = decode_text(self._read(path), path)
            except NotFound:
                if env_files:
                    raise
                continue
            parsed = parse_env_file(text, path, outer, self._warn, earlier=found, unset=self._inputs.unset)
            self._expansion_limit.count_nested(path, parsed)
            found |= parsed
        return found | dict(outer)

    def _parsed(self, path: str) -> list[Document]:
        """Step 1."""
        if path not in self._documents:
            documents = parse_documents(decode_text(self._read(path), path), path)
            for document in documents:
                self._check_top_level(document.values, path)
            self._documents[path] = documents
        return self._documents[path]

    def _check_top_level(self, document: Map, path: str) -> None:
        for key, value in document.items():
            is_unknown = key not in TOP_KEYS and not key.startswith("x-")
            if is_unknown and isinstance(value, Map) and ("image" in value or "build" in value):
                service = Cursor(value, key, document.positions[key])
                raise service.error('a service must be below the key "services"; add that, and indent the service')
        top = Cursor(document, "", Position(file=path))
        for key, cursor in top.fields(TOP_KEYS, problems=self._problems).items():
            if key in SECTIONS:
                cursor.fields()
            elif key == "jobs" and cursor.value:
                self._problems.add(
                    f"{cursor.where}: jobs aren't available: make each a service, with the label shoal.schedule in "
                    "deploy.labels for a schedule, or with a profile and `shoal stack run` to run it by hand"
                )
        version = document.pop("version", None)
        if version is not None and str(version).split(".")[0] in {"1", "2"}:
            position = document.positions["version"]
            text = f"version {version} is obsolete; the file is read as a current Compose file"
            self._warn(file_advice(text, path, position.line))

    def _prepared(self, path: str, variables: Variables) -> list[Document]:
        """Steps 1 to 3."""
        found = []
        for document in self._parsed(path):
            values = document.values
            if self._replaces_variables:
                values = variables.interpolate(values, "", Position(file=path))
            self._expansion_limit.count(path, values=VALUES_PER_FILE)
            self._expansion_limit.count_nested(path, values)
            values = _with_services(in_one_form(values), without_repetitions)
            values.pop("name", None)
            found.append(document._replace(values=values))
        return found

    # -- projects

    def _merged(self, paths: Sequence[str], directory: str, values: Mapping[str, str], depth: int) -> Map:
        """Steps 1 to 6. Paths in the result are relative to `directory`."""
        if depth > MAX_INCLUDE_DEPTH:
            raise InvalidArgument(f"{paths[0]}: the file includes itself, or includes are nested too deeply")
        merged, variables = Map(), Variables(values, self._problems, self._inputs)
        extender = Extender(
            partial(self._prepared, variables=variables),
            self._expansion_limit,
            self._directory,
            self._inherited_dependencies,
        )
        for path in paths:
            for own, replaced in self._prepared(path, variables):
                found = own
                includes = Cursor(
                    own.pop("include", None), "include", own.positions.get("include", Position(file=path))
                )
                for entry in includes.elements() if includes.is_sequence or includes.value is None else [includes]:
                    # so where two of them differ, the first one wins
                    found = merge(without(self._included(entry, directory, values, depth), replaced), found)
                document = Document(found, replaced)
                merged = merge(without(merged, replaced), extender.extended(Source(path, directory, document)))
        for variable in variables.unset:
            self._inputs.unset[variable] = ""
            self._warn(file_advice(f"the variable {variable} is not set; using an empty string"))
        self._note_mount_sources(variables, directory)
        return _with_services(merged, _with_build_context)

    def _included(self, entry: Cursor, directory: str, outer: Mapping[str, str], depth: int) -> Map:
        """Return the project that an entry of `include` names, with paths that are relative to `directory`."""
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
        env_files = fields["env_file"].texts() if "env_file" in fields else []
        own_directory = posixpath.dirname(paths[0])
        if "project_directory" in fields:
            own_directory = posixpath.join(directory, fields["project_directory"].text())
        named_by = entry
        try:
            env_paths = [posixpath.join(directory, path) for path in env_files]
            variables = self._variables(own_directory, env_paths or None, outer, {})
            named_by = fields["path"]
            project = self._merged(paths, own_directory, variables, depth + 1)
        except NotFound as error:
            raise named_by.error(f"{error.message}; create it, or correct the path") from None
        folder = posixpath.relpath(self._absolute(own_directory), self._absolute(directory))
        project = with_paths(self._with_own_variables(project, variables), partial(seen_from_outside, folder))
        return _with_services(project, without_repetitions)

    def _with_own_variables(self, project: Map, variables: Mapping[str, str]) -> Map:
        """What an included project only names comes from its own `.env`, which the including one doesn't see."""
        self._included_variables |= variables
        for section in ("secrets", "configs"):
            for key in project.get(section) or ():
                self._variables_of_objects.setdefault(f"{section}.{key}", variables)

        def with_values(service: Any) -> Any:
            if not isinstance(service, Map) or not isinstance(service.get("environment"), Map):
                return service
            environment = with_known_values(service["environment"], variables, self._inputs)
            return Map({**service, "environment": environment}, service.positions)

        return _with_services(project, with_values) if self._replaces_variables else project

    def _with_environments(self, values: Map, variables: Mapping[str, str]) -> Map:
        """Step 9."""
        services = values.get("services")
        if not isinstance(services, Map):
            return values
        files = EnvironmentFiles(self._read, variables, self._warn, self._problems, self._inputs, self._is_stored)
        complete = Map(services, services.positions)
        for name, service in services.items():
            if not isinstance(service, Map):
                continue
            position = services.positions.get(name, Position())
            with self._problems.caught():
                complete[name] = files.resolve(Cursor(service, f"services.{name}", position))
            if "env_file" in service or "label_file" in service:
                self._expansion_limit.count_nested(position.file, complete[name])
        return Map({**values, "services": complete}, values.positions)

    def _warn(self, advice: Effect) -> None:
        self._advice[advice] = None


def _with_services(values: Map, change: Callable[[Any], Any]) -> Map:
    found, services = Map(values, values.positions), values.get("services")
    if isinstance(services, Map):
        found["services"] = Map({name: change(service) for name, service in services.items()}, services.positions)
    return found


def _private_files_in(values: Map) -> list[str]:
    """Return the paths in `env_file` and of secrets. Later steps refuse what has another form."""
    services, secrets = (
        [each for each in section.values() if isinstance(each, Map)] if isinstance(section, Map) else []
        for section in (values.get("services"), values.get("secrets"))
    )
    entries = [entry for each in services if isinstance(each.get("env_file"), list) for entry in each["env_file"]]
    paths = [entry.get("path") if isinstance(entry, Map) else entry for entry in entries]
    return [path for path in (*paths, *(secret.get("file") for secret in secrets)) if isinstance(path, str)]


def _with_build_context(service: Any) -> Any:
    """The default comes after the merging, or it would override the context of an earlier file."""
    build = service.get("build") if isinstance(service, Map) else None
    if not isinstance(build, Map) or build.get("context"):
        return service
    return Map({**service, "build": Map({**build, "context": "."}, build.positions)}, service.positions)


def _written_name(documents: Sequence[Map]) -> str:
    """Return the top-level `name`; the last file with one counts."""
    return next((str(document["name"]) for document in reversed(documents) if document.get("name")), "")


def _name_in(documents: Sequence[Map], values: Mapping[str, str]) -> str:
    try:
        return Variables(values).text(_written_name(documents))
    except ValueError:
        return ""  # reported with its position later, when all variables are replaced


def _name_of_directory(directory: str) -> str:
    return re.sub(r"[^a-z0-9_-]", "", posixpath.basename(directory).lower()).lstrip("_-")
