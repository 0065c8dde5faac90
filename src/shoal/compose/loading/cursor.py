"""A value of a Compose file together with its path and position, so that errors can name both."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from shoal.compose.loading.documents import Map, Position, Seq
from shoal.compose.loading.scalars import scalar_text
from shoal.compose.problems import Problems
from shoal.errors import InvalidArgument
from shoal.model.stacks.effects import Effect, Kind, Place

T = TypeVar("T")
_BOOLEANS = {"true": True, "false": False, "yes": True, "no": False, "on": True, "off": False, "y": True, "n": False}
_MAX_LISTED = 10
_MIN_SIMILARITY = 0.66
# names in flags of docker run and in other tools
_SYNONYMS = {
    "env": "environment", "cmd": "command", "src": "source", "dst": "target", "destination": "target", "mem": "memory",
    "mount": "volumes", "publish": "ports", "log_driver": "driver", "log_opt": "options",
}  # fmt: skip


class Cursor:
    """A value, its path (`services.web.ports[0]`) and its position in a file."""

    def __init__(self, value: Any, path: str, position: Position) -> None:
        self.value = value
        self.path = path
        self.position = position

    def error(self, text: str) -> InvalidArgument:
        """Return an error about the value that names file, line and path."""
        return InvalidArgument(f"{self.where}: {text}")

    def advice(self, text: str) -> Effect:
        return Effect(kind=Kind.SETTING, text=text, place=self.place)

    @property
    def place(self) -> Place:
        return Place(file=self.position.file, line=self.position.line, path=self.path)

    @property
    def where(self) -> str:
        """File, line and path: the prefix of error messages."""
        return self.place.text

    @property
    def is_mapping(self) -> bool:
        """Whether the value is a mapping."""
        return isinstance(self.value, Map)

    @property
    def is_sequence(self) -> bool:
        """Whether the value is a list."""
        return isinstance(self.value, Seq)

    def fields(
        self,
        known: frozenset[str] | None = None,
        nested: Mapping[str, frozenset[str]] | None = None,
        problems: Problems | None = None,
    ) -> dict[str, Cursor]:
        """Return the fields of a mapping, none for an empty value.

        Args:
            known: the valid keys; keys that begin with `x-` are skipped. None allows any key.
            nested: valid keys one level below, by parent key, to suggest where a misplaced key belongs.
            problems: gets the unknown keys, which are then skipped.

        Raises:
            InvalidArgument: the value is not a mapping, or has an unknown key.
        """
        if self.value is None:
            return {}
        if not isinstance(self.value, Map):
            raise self.error("must be a mapping: write KEY: VALUE on the lines below it, indented")
        found = {
            key: Cursor(value, f"{self.path}.{key}" if self.path else key, self.value.positions.get(key, self.position))
            for key, value in self.value.items()
        }
        if known is None:
            return found
        for key, cursor in found.items():
            if key not in known and not key.startswith("x-"):
                error = cursor.error(f'unknown key "{key}"; {_suggestion(key, known, nested or {})}')
                if problems is None:
                    raise error
                problems.add(error.message)
        return {key: cursor for key, cursor in found.items() if key in known}

    def field(self, key: str) -> Cursor | None:
        """Return a field of a mapping; None if it is missing or empty."""
        found = self.fields().get(key)
        return None if found is None or found.value is None else found

    def elements(self) -> list[Cursor]:
        """Return the elements of a list, none for an empty value. Raises InvalidArgument."""
        if self.value is None:
            return []
        if not isinstance(self.value, Seq):
            raise self.error("must be a list: begin each element with a hyphen and a space")
        return [
            Cursor(value, f"{self.path}[{number}]", position)
            for number, (value, position) in enumerate(zip(self.value, self.value.positions, strict=True))
        ]

    def texts(self) -> list[str]:
        """Return a list of strings; a single string counts as a list of one. Raises InvalidArgument."""
        if isinstance(self.value, str | int | float):
            return [self.text()]
        return [each.text() for each in self.elements()]

    def text(self) -> str:
        """Return a string; numbers and booleans are converted like Docker does. Raises InvalidArgument."""
        if isinstance(self.value, str | int | float):
            return scalar_text(self.value)
        raise self.error(
            "is empty; set a value or remove the key"
            if self.value is None
            else f"must be a string, not {self._shown()}; put it in quotes"
        )

    def integer(self) -> int:
        """Return an integer. Raises InvalidArgument."""
        if isinstance(self.value, int) and not isinstance(self.value, bool):
            return self.value
        if isinstance(self.value, str) and self.value.strip().removeprefix("-").isdecimal():
            return int(self.value)
        if isinstance(self.value, float) and self.value.is_integer():
            return int(self.value)
        raise self.error(f"must be a whole number, not {self._shown()}")

    def mode(self) -> int:
        """Return file permissions; a quoted mode is octal. Raises InvalidArgument."""
        if not isinstance(self.value, str):
            return self.integer()
        try:
            return int(self.value, 8)
        except ValueError:
            raise self.error(f'must be an octal mode such as 0440, not "{self.value}"') from None

    def number(self) -> float:
        """Return a number. Raises InvalidArgument."""
        try:
            if not isinstance(self.value, bool) and math.isfinite(float(self.value)):
                return float(self.value)
        except (TypeError, ValueError, OverflowError):
            pass
        raise self.error(f"must be a number, not {self._shown()}")

    def boolean(self) -> bool:
        """Return a boolean, possibly written as a string because a variable set it. Raises InvalidArgument."""
        if isinstance(self.value, bool):
            return self.value
        if isinstance(self.value, str) and self.value.lower() in _BOOLEANS:
            return _BOOLEANS[self.value.lower()]
        raise self.error(f"must be true or false, not {self._shown()}")

    def _shown(self) -> str:
        if isinstance(self.value, Map | Seq):
            return "a mapping" if self.is_mapping else "a list"
        return "empty" if self.value in (None, "") else f'"{scalar_text(self.value)}"'

    def parsed(self, parse: Callable[[str], T]) -> T:
        """Return the result of `parse` for the string; its errors get the position. Raises InvalidArgument."""
        try:
            return parse(self.text())
        except ValueError as error:
            raise self.error(str(error)) from None

    def pairs(self) -> dict[str, str | None]:
        """Return a mapping that may be written as a list of `KEY=VALUE`; keys without a value have None.

        Raises:
            InvalidArgument: the value is neither.
        """
        if self.is_sequence:
            found: dict[str, str | None] = {}
            for each in self.elements():
                if each.is_mapping:
                    raise each.error("this is a mapping inside a list; write KEY=VALUE, or remove the hyphens")
                key, equals, value = each.text().partition("=")
                found[key] = value if equals else None
            return found
        return {key: each._pair_value() for key, each in self.fields().items()}

    def _pair_value(self) -> str | None:
        return None if self.value is None else self.text()

    def labels(self) -> dict[str, str]:
        """Return pairs; a key without a value has an empty string. Raises InvalidArgument."""
        return {key: value or "" for key, value in self.pairs().items()}


def _suggestion(key: str, known: frozenset[str], nested: Mapping[str, frozenset[str]]) -> str:
    from difflib import get_close_matches

    candidates = {each: f"{parent}.{each}" for parent, keys in nested.items() for each in keys}
    candidates |= {each: each for each in known}
    name = key.lower().replace("-", "_")
    if _SYNONYMS.get(name) in candidates:
        name = _SYNONYMS[name]
    near = get_close_matches(name, sorted(candidates), n=1, cutoff=_MIN_SIMILARITY)
    if near:
        return f"did you mean {candidates[near[0]]}?"
    if len(known) <= _MAX_LISTED:
        return f"use {', '.join(sorted(known))}"
    return "remove it, or prefix it with x- to keep it as a comment"
