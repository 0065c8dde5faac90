"""What a project takes from outside its Compose files, and so may lack in another checkout."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterable, Mapping


class Inputs:
    """The names of variables, and the paths of optional env files.

    Attributes:
        directory: of the project.
        given: those that have a value.
        missing: those that aren't set, and leave a gap.
        defaulted: those that aren't set, and for which the file has another value.
        gaps: the missing variables of lines such as `KEY=value` in a service's environment, by those lines.
    """

    def __init__(self) -> None:
        self.directory = "/"
        self.given: set[str] = set()
        self.missing: list[str] = []
        self.defaulted: set[str] = set()
        self.gaps: dict[str, list[str]] = {}

    def note(self, name: str, value: str | None, default: str = "") -> None:
        if value:
            self.given.add(name)
        elif value is None and default:
            self.defaulted.add(name)
        elif value is None:
            self.missing.append(name)

    def note_file(self, path: str, content: str | None) -> None:
        # the same in every checkout
        self.note(f"./{posixpath.relpath(path, self.directory)}", content)

    def note_gap(self, path: str, text: str, names: list[str]) -> None:
        """Remember that the value at a path of a file lacks these variables."""
        _, is_mapping, key = path.partition(".environment.")
        if names and (is_mapping or ".environment[" in path):
            self.gaps[f"{key}={text}" if is_mapping else text] = names

    def lost(self, deployed: Collection[str], environments: Iterable[tuple[list[str], list[str]]]) -> list[str]:
        """Return the missing inputs that have a value in the swarm.

        Args:
            deployed: those that the last deployment was given. Shoal 0.5 and other clients record none.
            environments: for each service, the lines that it has and those that it would get.
        """
        found = {name for name in self.missing if name in deployed}
        for present, desired in environments:
            values: Mapping[str, str] = dict(line.partition("=")[::2] for line in present)
            for line in desired:
                key, has_value, value = line.partition("=")
                if len(values.get(key, "")) > len(value):
                    found.update(self.gaps.get(line, ()) if has_value else (key,))
        return sorted(found)
