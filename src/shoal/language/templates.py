"""`--format`: Go templates for responses of the daemon, with the functions that Docker adds.

A missing field is an error in a row of a table, and `<no value>` in a JSON object, like in Go.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from typing import Any

from shoal.errors import InvalidArgument
from shoal.language.golang_functions import TemplateError, as_text, check_length
from shoal.language.golang_template import Values, check, render

_ACTION = re.compile(r"\{\{.*?\}\}", re.DOTALL)
_FIELD = re.compile(r"(?:^|[\s({|])\.(\w+)")
_ESCAPES = {r"\t": "\t", r"\n": "\n"}
_ESCAPE = re.compile(r"\\[tn]")

Render = Callable[[Any], str]


class Row(dict[str, Any]):
    """A row of a table, in which a missing field is an error."""


def parse_template(text: str, *, is_heading: bool = False) -> Render:
    """Return a function that renders a value; it raises InvalidArgument for fields that the value lacks.

    Args:
        text: the template, or `json` for the whole value.
        is_heading: render the headings of a table: functions leave the heading of their column unchanged.

    Raises:
        InvalidArgument: invalid syntax.
    """
    if text == "json":
        return json_text
    written = _ESCAPE.sub(lambda match: _ESCAPES[match[0]], text)
    try:
        check(written)
    except TemplateError as error:
        raise InvalidArgument(f"template parsing error: {error}") from None
    functions = dict.fromkeys(FUNCTIONS, _first) if is_heading else FUNCTIONS

    def write(value: Any) -> str:
        try:
            return render(written, Values(value, functions, _absent))
        except TemplateError as error:
            raise InvalidArgument(f"template parsing error: {error}") from None

    return write


def fields_of(text: str) -> tuple[str, ...]:
    """Return the fields that a template shows, in order."""
    return tuple(name for action in _ACTION.findall(text) for name in _FIELD.findall(action))


def json_text(value: Any) -> str:
    """Return a value as Go's JSON, which escapes the special characters of HTML."""
    text = json.dumps(value, separators=(",", ":"), ensure_ascii=False)
    return text.replace("<", r"\u003c").replace(">", r"\u003e").replace("&", r"\u0026")


def _absent(value: Any, path: str) -> Any:
    if value is None or (isinstance(value, Mapping) and not isinstance(value, Row)):
        return None
    raise TemplateError(f"there is no field {path}")


def _first(value: Any, *_: Any) -> Any:
    return value


def _joined(parts: Any, separator: str) -> str:
    check_length(len(separator) * len(parts or ()))
    return separator.join(as_text(part) for part in parts or ())


def _padded(text: str, before: int, after: int) -> str:
    check_length(max(before, after))
    return " " * before + text + " " * after if text else text


def _truncated(text: str, length: int) -> str:
    return text[:length]


# Docker's own functions; the others are those of Go
FUNCTIONS: dict[str, Callable[..., Any]] = {
    "json": json_text,
    "split": lambda text, separator: text.split(separator),
    "join": _joined,
    "title": lambda text: re.sub(r"(?<!\w)\w", lambda match: match[0].upper(), text),
    "lower": str.lower,
    "upper": str.upper,
    "pad": _padded,
    "slice": lambda text, *bounds: text[slice(*bounds)] if len(bounds) > 1 else text[bounds[0] :],
    "truncate": _truncated,
}
