"""Environment, labels and build arguments of a service, including those from `env_file` and `label_file`."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from shoal.compose.loading.cursor import Cursor
from shoal.compose.loading.documents import Map
from shoal.compose.loading.encryption import SOPS_CHECKSUM, STILL_ENCRYPTED
from shoal.compose.loading.env_files import parse_env_file, parse_raw_env_file
from shoal.compose.loading.inputs import Inputs
from shoal.compose.problems import Problems
from shoal.errors import NotFound, ShoalError
from shoal.language.sops import is_encrypted
from shoal.lib.user_text import decode_text
from shoal.model.stacks.effects import Effect

# Returns the content of a file. Raises NotFound.
ReadFile = Callable[[str], bytes]


def with_known_values(pairs: Map, variables: Mapping[str, str], inputs: Inputs) -> Map:
    """Give the names without a value those of the project's variables."""
    found = Map(pairs, pairs.positions)
    for name in (name for name, value in pairs.items() if value is None):
        found[name] = variables.get(name)
        inputs.note(name, found[name])
    return found


class EnvironmentFiles:
    """Reads the env files of services.

    Args:
        read: returns the content of a file.
        variables: of the project, for names without a value.
        warn: called with each warning.
        problems: gets the files that are missing.
        is_stored: whether the stack's stored variables stand for a file.
    """

    def __init__(
        self,
        read: ReadFile,
        variables: Mapping[str, str],
        warn: Callable[[Effect], None],
        problems: Problems,
        inputs: Inputs,
        is_stored: Callable[[str], bool],
    ) -> None:
        self._is_stored = is_stored
        self._inputs = inputs
        self._problems = problems
        self._read = read
        self._variables = variables
        self._warn = warn

    def resolve(self, service: Cursor) -> Map:
        """Return a service with complete `environment` and `labels`, and without `env_file` and `label_file`.

        Raises:
            InvalidArgument: a file is invalid; names the line that refers to it.
        """
        assert isinstance(service.value, Map)
        found = Map(service.value, service.value.positions)
        for key, file_key in (("environment", "env_file"), ("labels", "label_file")):
            own, files = service.field(key), service.field(file_key)
            found.pop(file_key, None)
            if own is None and files is None:
                continue
            positions = own.value.positions if own is not None and own.is_mapping else {}
            values = own.pairs() if own is not None else {}
            if key == "environment":
                values = with_known_values(Map(values), self._variables, self._inputs)
            if files is not None:
                known = {name: value for name, value in values.items() if value is not None}
                values = {**self._from_files(files, known), **values}
            found[key] = Map(dict(values), positions)
            if key not in found.positions and files is not None:
                found.positions[key] = files.position
        build = service.field("build")
        if build is not None and build.is_mapping and isinstance(build.value.get("args"), Map):
            found["build"] = Map(build.value, build.value.positions)
            found["build"]["args"] = with_known_values(build.value["args"], self._variables, self._inputs)
        return found

    def _from_files(self, files: Cursor, own: Mapping[str, str]) -> dict[str, str]:
        found: dict[str, str] = {}
        for entry in files.elements() if files.is_sequence else [files]:
            found |= self._from_file(entry, found, own)
        return found

    def _from_file(self, entry: Cursor, earlier: Mapping[str, str], own: Mapping[str, str]) -> dict[str, str]:
        is_required, is_raw, path = True, False, entry
        if entry.is_mapping:
            fields = entry.fields(frozenset({"path", "required", "format"}))
            if "path" not in fields:
                raise entry.error("path is missing")
            path = fields["path"]
            is_required = fields["required"].boolean() if "required" in fields else True
            is_raw = "format" in fields and fields["format"].text() == "raw"
        name = path.text()
        try:
            text = decode_text(self._read(name), name)
        except ShoalError as error:
            if not isinstance(error, NotFound):
                raise path.error(error.message) from None
            if is_required:
                self._problems.add(f"{path.where}: {error.message}; create it, or remove this entry")
            else:
                self._inputs.note_file(name, None)
            return {}
        is_stored = self._is_stored(name)
        self._inputs.note_file(name, text, is_stored=is_stored)
        variables = {**own, **self._variables}
        found = (
            parse_raw_env_file(text, {**earlier, **variables})
            # the quotes in the text of stored variables are Shoal's own
            if is_raw and not is_stored
            else parse_env_file(
                text, name, variables, self._warn, self._inputs, earlier=earlier, unset=self._inputs.unset
            )
        )
        if any(is_encrypted(value) for key, value in found.items() if key not in own and key != SOPS_CHECKSUM):
            self._problems.add(f"{name} {STILL_ENCRYPTED}")
            return {}
        return found
