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
        defaulted: those that aren't set, and for which the file has another value, with those values.
        empty: those that are set to nothing.
        given_as_default: those whose value is the one that the file has for them anyway.
        env_file_texts: the content of each `env_file` that was read.
        gaps: the missing variables of lines such as `KEY=value` in a service's environment, by those lines.
    """

    def __init__(self) -> None:
        self.directory = "/"
        self.given: set[str] = set()
        self.missing: list[str] = []
        self.defaulted: dict[str, set[str]] = {}
        self.empty: set[str] = set()
        self.given_as_default: set[str] = set()
        self.env_file_texts: dict[str, str] = {}
        self.gaps: dict[str, list[str]] = {}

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

    def note_file(self, path: str, content: str | None) -> None:
        # the same in every checkout
        name = f"./{posixpath.relpath(path, self.directory)}"
        self.note(name, content)
        if content is not None:
            self.env_file_texts[name] = content

    def note_gap(self, path: str, text: str, names: list[str]) -> None:
        """Remember that the value at a path of a file lacks these variables."""
        _, is_mapping, key = path.partition(".environment.")
        if names and (is_mapping or ".environment[" in path):
            self.gaps[f"{key}={text}" if is_mapping else text] = names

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
