"""Bounds what a project expands to. Includes, `extends` and env files can each repeat a small file many times."""

from __future__ import annotations

from typing import Any

from shoal.errors import InvalidArgument

MAX_PROJECT_VALUES = 500_000
MAX_PROJECT_CHARACTERS = 32 << 20
# even an empty file takes time
VALUES_PER_FILE = 100


class ExpansionLimit:
    """Counts the values and characters of a project, each time that they are used."""

    def __init__(self) -> None:
        self._values = 0
        self._characters = 0

    def count(self, file: str, values: int = 0, characters: int = 0) -> None:
        """Count values and characters of a file. Raises InvalidArgument."""
        self._values += values
        self._characters += characters
        if self._values > MAX_PROJECT_VALUES or self._characters > MAX_PROJECT_CHARACTERS:
            raise InvalidArgument(
                f"{file}: the project expands to more than {MAX_PROJECT_VALUES} values or {MAX_PROJECT_CHARACTERS} "
                "characters; repeat less with include, extends and env_file, or split it into several stacks"
            )

    def count_nested(self, file: str, value: Any) -> None:
        """Count a value with all that it contains. Raises InvalidArgument."""
        pending = [value]
        while pending:
            each = pending.pop()
            if isinstance(each, str):
                self.count(file, characters=len(each))
            elif isinstance(each, dict):
                self.count(file, len(each), sum(map(len, each)))
                pending += each.values()
            elif isinstance(each, list):
                self.count(file, len(each))
                pending += each
