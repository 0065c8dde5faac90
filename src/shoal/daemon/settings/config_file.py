"""Reads `daemon.json` as JSON, and finds the lines that errors are about. `settings.py` knows what the keys mean."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

from shoal.errors import InvalidArgument, ShoalError
from shoal.lib.user_files import read_user_text

# a string, with the colon that makes it a key; or a bracket
_TOKEN = re.compile(r'("(?:\\.|[^"\\])*")(\s*:)?|[\[\]{}]')
# by what follows the place where the parser stops
_SYNTAX_REMEDIES = (
    (r"//|/\*|#", "JSON has no comments; remove it"),
    (r"['\u2018\u2019\u201c\u201d\u201e]", 'use straight double quotes (")'),
    (r"[^\S \t\r\n]|[\u200b\ufeff]", "there is a no-break or invisible space; replace it with an ordinary one"),
    (r"```", "this line is from Markdown; remove it"),
    (r"True|False|None", "write true, false or null, in lower case"),
    (r"\Z", "the file ends too early; close all brackets and quotes"),
)
_PARSER_REMEDIES = {
    "Expecting ',' delimiter": "a comma is missing before this, or a bracket is closed wrongly",
    "Expecting ':' delimiter": "put a colon after the key",
    "Expecting property name": "put the key in double quotes",
    "Expecting value": "put a text in double quotes",
    "Extra data": "keep all settings within one pair of braces",
    "Invalid \\": "write \\\\ for a backslash",
}
_TYPES = {
    "str": "a text in quotes", "bool": "true or false", "int": "a whole number", "array": "a list in [ ]",
    "object": "an object in { }",
}  # fmt: skip


class ConfigFile:
    """A file with a JSON object, which may be empty.

    Raises:
        InvalidArgument: the file can't be read, or is no such object.
    """

    def __init__(self, path: Path) -> None:
        self._prefix = f"--config-file {path}: "
        self._text = read_user_text(path, f"--config-file {path}")
        self.content = self._parsed() if self._text.strip() else {}
        self._positions = self._find_keys()

    def _parsed(self) -> dict[str, Any]:
        try:
            content = json.loads(self._text)
        except json.JSONDecodeError as error:
            position, remedy = _explain(self._text, error)
            raise InvalidArgument(
                f"{self._prefix}line {self._line_at(position)}: not a JSON object: {remedy}"
            ) from None
        except (RecursionError, ValueError):
            raise InvalidArgument(f"{self._prefix}a value is too long or nested too deeply; remove it") from None
        if not isinstance(content, dict):
            raise InvalidArgument(f'{self._prefix}line 1: not a JSON object: write {{"KEY": VALUE, …}}')
        return content

    def _line_at(self, position: int) -> int:
        return self._text.count("\n", 0, position) + 1

    def _find_keys(self) -> dict[str, int]:
        """Return the positions of the keys at the top level, and of others whose names these don't have."""
        top: dict[str, int] = {}
        nested: dict[str, int] = {}
        depth = 0
        for token in _TOKEN.finditer(self._text):
            if token[1] is None:
                depth += 1 if token[0] in "[{" else -1
            elif token[2]:
                (top if depth == 1 else nested)[json.loads(token[1])] = token.start()
        return nested | top

    def describe(self, key: str, text: str) -> str:
        """Return a message with the file and the line of a key."""
        line = f"line {self._line_at(self._positions[key])}: " if key in self._positions else ""
        return f"{self._prefix}{line}{text}"

    def locate(self, error: ShoalError) -> ShoalError:
        """Return an error that begins with a flag or a key, with the file and the line of that setting."""
        name = re.split(r"[ :,]", error.message.removeprefix("--"))[0]
        # the flag of a list is in the singular
        key = next((each for each in (name, f"{name}s") if each in self._positions), "")
        return type(error)(self.describe(key, error.message))


def with_remedy(mismatch: str) -> str:
    """Return a message of msgspec, such as "Expected `array`, got `str`", with what to write in JSON."""
    expected = re.match(r"Expected `(\w+)`, got", mismatch)
    return f"{mismatch}; write {_TYPES[expected[1]]}" if expected and expected[1] in _TYPES else mismatch


def _explain(text: str, error: json.JSONDecodeError) -> tuple[int, str]:
    """Return the position of a mistake, and its remedy."""
    before, after = text[: error.pos].rstrip(), text[error.pos :]
    if before.endswith(",") and after.startswith(("}", "]")):
        return len(before) - 1, "remove the comma after the last element"
    if re.match(r",\s*[}\]]", after):
        return error.pos, "remove the comma after the last element"
    by_text = (remedy for pattern, remedy in _SYNTAX_REMEDIES if re.match(pattern, after))
    by_parser = (remedy for words, remedy in _PARSER_REMEDIES.items() if error.msg.startswith(words))
    return error.pos, next(by_text, None) or next(by_parser, "close the quote on this line")
