"""What a project takes from outside its Compose files, and so may lack in another checkout."""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Mapping


class Inputs:
    """The names of variables, and the paths of optional env files.

    Attributes:
        directory: of the project.
        given: those that have a value.
        missing: those that aren't set, and leave a gap.
        unset: those that aren't set, and are used without a default. If only an env file uses one, it has the name
            of the variable in whose value it is.
        defaulted: those that aren't set, and for which the file has another value, with those values.
        empty: those that are set to nothing.
        given_as_default: those whose value is the one that the file has for them anyway.
        env_file_texts: the content of each `env_file` that was read.
        stored_files: those of them for which the stack's stored variables have stood.
        gaps: the missing variables of lines such as `KEY=value` in a service's environment, by those lines.
        used_by_line: all variables of such lines.
        used_by_image: the variables in the names of images, by those names.
    """

    def __init__(self) -> None:
        self.directory = "/"
        self.given: set[str] = set()
        self.missing: list[str] = []
        self.unset: dict[str, str] = {}
        self.defaulted: dict[str, set[str]] = {}
        self.empty: set[str] = set()
        self.given_as_default: set[str] = set()
        self.env_file_texts: dict[str, str] = {}
        self.stored_files: set[str] = set()
        self.gaps: dict[str, list[str]] = {}
        self.used_by_line: dict[str, set[str]] = {}
        self.used_by_image: dict[str, set[str]] = {}

    def note(self, name: str, value: str | None, default: str = "") -> None:
        if value:
            self.given.add(name)
            if value == default:
                self.given_as_default.add(name)
        elif value is not None:
            self.empty.add(name)
        elif default:
            self.defaulted.setdefault(name, set()).add(default)
        else:
            self.missing.append(name)

    def note_file(self, path: str, content: str | None, *, is_stored: bool = False) -> None:
        # the same in every checkout
        name = f"./{posixpath.relpath(path, self.directory)}"
        self.note(name, content)
        if content is not None:
            self.env_file_texts[name] = content
        if is_stored:
            self.stored_files.add(name)

    def note_value(self, path: str, text: str, used: set[str], missing: list[str]) -> None:
        """Remember of which variables the value at a path of a file is made, and which of them it lacks."""
        _, is_mapping, key = path.partition(".environment.")
        if is_mapping or ".environment[" in path:
            line = f"{key}={text}" if is_mapping else text
            self.used_by_line[line] = used
            if missing:
                self.gaps[line] = missing
        elif path.endswith(".image"):
            self.used_by_image[text] = used

    def shortened(self, environments: Iterable[tuple[list[str], list[str]]]) -> list[str]:
        """Return the missing variables that seem to have a value in the swarm, whoever has deployed it.

        `environments`: for each service, the lines that it has and those that it would get.
        """
        found: set[str] = set()
        for present, desired in environments:
            values: Mapping[str, str] = dict(line.partition("=")[::2] for line in present)
            for line in desired:
                key, has_value, value = line.partition("=")
                if len(values.get(key, "")) > len(value):
                    found.update(self.gaps.get(line, ()) if has_value else (key,))
        return sorted(found)
