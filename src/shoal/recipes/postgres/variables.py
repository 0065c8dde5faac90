"""Reads lines of `NAME=VALUE` as people and their editors write them. Messages never quote a value.

In `PASSWORD=abc #1`, the password may be `abc` or `abc #1`. A wrong guess would only show at a restore, so such a line
is marked as ambiguous.

The daemon and the recipe both read secrets with this module. It is here because the image has no other part of Shoal.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

BYTE_ORDER_MARK = "\ufeff"
_QUOTED = re.compile(r"""(?:'(?P<single>[^']*)'|"(?P<double>[^"]*)")(?:\s+#.*)?""")
_COMMENT = re.compile(r"\s#")
_EXPANDED_BY_SHELLS = re.compile(r"\$.|`|\\\\|\\$")
_QUOTES = ("'", '"', "\u2018", "\u201c", "\u201e")


class Variable(NamedTuple):
    """`literal`: all that follows the `=`. `ambiguity`: why `value` may not be what its author means."""

    line_number: int
    name: str
    literal: str
    value: str
    ambiguity: str


def read_variables(text: str) -> Iterator[Variable]:
    """Yield the lines that are neither empty nor comments."""
    line_end = r"\r?\n" if "\n" in text else r"\r"
    for number, line in enumerate(re.split(line_end, text), 1):
        if line.strip() and not line.lstrip().startswith("#"):
            name, _, literal = line.partition("=")
            yield Variable(number, re.sub(r"^export\s+", "", name.strip()), literal, *_value_of(literal))


def spellings(literal: str) -> tuple[str, ...]:
    """Return the password that a text means, then those that may have been made of it with quotes or spaces."""
    value, _ = _value_of(literal.removeprefix(BYTE_ORDER_MARK))
    return tuple(dict.fromkeys((value, literal, literal.strip(), f'"{value}"', f"'{value}'", f"{value} ")))


def _value_of(literal: str) -> tuple[str, str]:
    """Return the value without quotes, comment and surrounding spaces, and what is ambiguous about it."""
    value, ambiguity = _unquoted(literal)
    text = literal.strip()
    if not text.replace("\t", " ").isprintable() and not text.startswith("'"):
        return value, "it has a no-break space or another invisible character"
    return value, ambiguity


def _unquoted(literal: str) -> tuple[str, str]:
    text = literal.strip()
    if quoted := _QUOTED.fullmatch(text):
        if _EXPANDED_BY_SHELLS.search(quoted["double"] or ""):
            return quoted["double"], "a shell would change a $, ` or \\ between its double quotes"
        return quoted["single"] or quoted["double"] or "", ""
    if text.startswith(_QUOTES):
        return text, "it begins with a quote, but isn't enclosed in a pair of plain ones"
    if comment := _COMMENT.search(literal):
        return literal[: comment.start()].strip() or text, "its # may or may not begin a comment"
    return text, ""
