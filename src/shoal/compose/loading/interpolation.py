"""Variables in Compose files: `$NAME`, `${NAME}`, defaults, alternatives and required values; `$$` is a dollar sign."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Mapping
from typing import Any

from shoal.compose.loading.documents import Map, Position, Seq
from shoal.compose.loading.inputs import Inputs
from shoal.compose.loading.paths import split_mount
from shoal.compose.problems import Problems
from shoal.errors import InvalidArgument

_NAME = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*")
_OPERATORS = (":-", ":?", ":+", "-", "?", "+")
MAX_DEPTH = 16
# for all replacements in one file together
MAX_REPLACED_CHARACTERS = 16 << 20
_MOUNT = re.compile(r"services\..*\.volumes\[\d+\](\.source)?")
_BRACES = (re.compile(r"\{|\}"), re.compile(r"\$\{|\}"))


class Variables:
    """Values of variables; `unset` collects the names that were used but not set.

    `problems` gets the errors of single values in documents.
    """

    def __init__(
        self, values: Mapping[str, str], problems: Problems | None = None, inputs: Inputs | None = None
    ) -> None:
        self._inputs = inputs or Inputs()
        self._problems = problems
        self.values = values
        self.unset: list[str] = []
        self._known_unset: set[str] = set()
        self._characters = 0
        # the sources of mounts, each with the variables that it was made of
        self.mount_sources: dict[str, set[str]] = {}
        self._used: set[str] = set()
        # also those whose absence has chosen a default
        self._consulted: set[str] = set()

    def interpolate(self, value: Any, path: str, position: Position) -> Any:
        """Return a value with the variables in all its strings replaced, but not those in keys.

        Raises:
            InvalidArgument: a required variable is not set, or invalid syntax; names file, line and key.
        """
        if isinstance(value, Map):
            found = Map(positions=value.positions)
            for key, each in value.items():
                found[key] = self.interpolate(
                    each, f"{path}.{key}" if path else key, value.positions.get(key, position)
                )
            return found
        if isinstance(value, Seq):
            elements = Seq(positions=value.positions)
            for number, each in enumerate(value):
                elements.append(self.interpolate(each, f"{path}[{number}]", value.positions[number]))
            return elements
        if not isinstance(value, str) or "$" not in value:
            return value
        known_count = len(self._inputs.missing)
        consulted = self._consulted = set()
        try:
            text = self.text(value)
            if _MOUNT.fullmatch(path):
                self._note_source(value)
        except ValueError as error:
            line = f"{position.file}:{position.line}"
            if self._problems is None or self._characters > MAX_REPLACED_CHARACTERS:
                raise InvalidArgument(f"{line}: {path}: {error}") from None
            self._problems.add_unknown_value(line, f"{path}: {error}")
            return ""
        self._inputs.note_value(path, text, consulted, self._inputs.missing[known_count:])
        return text

    def text(self, text: str, depth: int = 0) -> str:
        """Replace the variables in a string; a `$` before neither a name nor `{` is literal. Raises ValueError."""
        if depth > MAX_DEPTH:
            raise ValueError("variables are nested too deeply")
        parts: list[str] = []
        position = 0
        while True:
            dollar = text.find("$", position)
            if dollar < 0:
                return "".join([*parts, text[position:]])
            parts.append(text[position:dollar])
            position = dollar + 1
            if text.startswith("$", position):
                parts.append("$")
                position += 1
            elif text.startswith("{", position):
                end = self._closing(text, position + 1)
                parts.append(self._counted(self._braced(text[position + 1 : end], depth)))
                position = end + 1
            elif name := _NAME.match(text, position):
                parts.append(self._counted(self._value(name[0])))
                position = name.end()
            else:
                parts.append("$")

    def _note_source(self, mount: str) -> None:
        self._used = set()
        # the split can't follow deeply nested variables
        with contextlib.suppress(ValueError):
            source = self.text(split_mount(mount)[0]).partition(":")[0]
            self.mount_sources.setdefault(source, set()).update(self._used)

    def _counted(self, text: str) -> str:
        self._characters += len(text)
        if self._characters > MAX_REPLACED_CHARACTERS:
            raise ValueError(
                f"variables expand to more than {MAX_REPLACED_CHARACTERS} characters; put long values into configs"
            )
        return text

    def _value(self, name: str) -> str:
        self._used.add(name)
        self._consulted.add(name)
        if name not in self.values and name not in self._known_unset:
            self._known_unset.add(name)
            self.unset.append(name)
        self._inputs.note(name, self.values.get(name))
        return self.values.get(name, "")

    def _braced(self, inner: str, depth: int) -> str:
        name = _NAME.match(inner)
        if name is None:
            raise ValueError(f'"${{{inner}}}" does not name a variable; write $$ for a dollar sign')
        rest = inner[name.end() :]
        if not rest:
            return self._value(name[0])
        operator = next((each for each in _OPERATORS if rest.startswith(each)), None)
        if operator is None:
            raise ValueError(f'"${{{inner}}}": the name must be followed by }} or one of {" ".join(_OPERATORS)}')
        word = rest[len(operator) :]
        value = self.values.get(name[0])
        self._consulted.add(name[0])
        self._inputs.note(name[0], value, default=word if operator.endswith("-") else "")
        is_set = value is not None and (value != "" or not operator.startswith(":"))
        if operator.endswith("+"):
            return self.text(word, depth + 1) if is_set else ""
        if is_set:
            return self._value(name[0])
        if operator.endswith("?"):
            reason = self.text(word, depth + 1) or "set it in the environment or in .env"
            raise ValueError(f"required variable {name[0]} is missing a value: {reason}")
        return self.text(word, depth + 1)

    def _closing(self, text: str, start: int) -> int:
        """Return the position of the closing brace for the one before `start`.

        Braces in a default usually are balanced (`${LIMITS:-{"cpu": 1}}`). If not, only those of variables count.
        """
        for braces in _BRACES:
            depth = 1
            for brace in braces.finditer(text, start):
                depth += -1 if brace[0] == "}" else 1
                if not depth:
                    return brace.start()
            # each variable of a text may search all the rest in vain
            self._counted(text[start:])
        raise ValueError(f'"{text}": ${{ is not closed by }}; write $$ for a dollar sign')
