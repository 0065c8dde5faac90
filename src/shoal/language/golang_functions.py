"""The built-in functions of Go's text/template for strings, numbers, lists and maps.

Errors name the kinds of values, never the values: any of them may come from a secret.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any

MAX_WIDTH = 1000
MAX_TEXT_CHARACTERS = 4 << 20
_VERB = re.compile(r"%([-+# 0]*+)(\d++)?(?:\.(\d++))?([a-zA-Z%])")


class TemplateError(ValueError):
    """An invalid template, or one that fails to render; the message describes the error."""


class DiscreetError(TemplateError):
    """An error whose message may be shown even if the template itself is a secret."""


class LimitExceeded(DiscreetError):
    """A template asks for too much."""


def discreet_text(error: TemplateError) -> str:
    """Describe an error in a template that is a secret, without quoting it."""
    if isinstance(error, DiscreetError):
        return str(error)
    return "the details would quote the secret; to see them, try the template in a config, without confidential parts"


def check_length(characters: int) -> None:
    """Raise LimitExceeded if a text of this length is too long. Called before the text is built."""
    if characters > MAX_TEXT_CHARACTERS:
        raise LimitExceeded(f"a value exceeds {MAX_TEXT_CHARACTERS} characters; build a shorter one")


def kind_of(value: Any) -> str:
    """Return the kind of a value, for messages."""
    if value is None:
        return "nil"
    kinds = ((bool, "a boolean"), (str, "a string"), (Mapping, "a map"), (list, "a list"), (tuple, "a list"))
    return next((word for kind, word in kinds if isinstance(value, kind)), "a number")


def as_text(value: Any) -> str:
    """Return a value as Go prints it."""
    if value is None:
        return "<no value>"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Mapping):
        return "map[" + " ".join(f"{key}:{as_text(item)}" for key, item in sorted(value.items())) + "]"
    if isinstance(value, list | tuple):
        return "[" + " ".join(map(as_text, value)) + "]"
    return f"{value:g}" if isinstance(value, float) else str(value)


def is_true(value: Any) -> bool:
    """Whether a value isn't the zero value of its type."""
    return bool(value)


def _and(first: Any, *others: Any) -> Any:
    for value in (first, *others):
        first = value
        if not is_true(value):
            break
    return first


def _or(first: Any, *others: Any) -> Any:
    for value in (first, *others):
        first = value
        if is_true(value):
            break
    return first


def _equal(first: Any, second: Any, *others: Any) -> bool:
    for other in (second, *others):
        if isinstance(first, str) != isinstance(other, str):
            raise TemplateError("eq: incompatible types for comparison")
    return first in (second, *others)


def _length(value: Any) -> int:
    if isinstance(value, str):
        return len(value.encode(errors="surrogateescape"))
    if isinstance(value, Mapping | list | tuple):
        return len(value)
    raise TemplateError(f"len of {kind_of(value)}")


def _index(value: Any, *keys: Any) -> Any:
    for key in keys:
        if isinstance(value, Mapping):
            # like Go, a missing key has the zero value
            value = value.get(key, "")
        elif isinstance(value, list | tuple) and isinstance(key, int) and 0 <= key < len(value):
            value = value[key]
        else:
            raise TemplateError(f"can't index {kind_of(value)} with {kind_of(key)}")
    return value


def _join(separator: str, *parts: str) -> str:
    check_length(len(separator) * (len(parts) - 1))
    return separator.join(map(as_text, parts))


def _print(*values: Any) -> str:
    """Like Go, separate two values by a space if neither is a string."""
    result = ""
    for number, value in enumerate(values):
        if number and not isinstance(value, str) and not isinstance(values[number - 1], str):
            result += " "
        result += as_text(value)
    return result


def _print_line(*values: Any) -> str:
    return " ".join(map(as_text, values)) + "\n"


def _quoted(text: str) -> str:
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n").replace("\t", "\\t") + '"'


def _print_formatted(pattern: str, *values: Any) -> str:
    left = deque(values)
    padding = 0

    def formatted(match: re.Match[str]) -> str:
        nonlocal padding
        flags, width, precision, verb = match.groups()
        if verb == "%":
            return "%"
        if not left:
            return f"%!{verb}(MISSING)"
        value = left.popleft()
        if max(int(width or 0), int(precision or 0)) > MAX_WIDTH:
            raise LimitExceeded(f"printf: the width must not exceed {MAX_WIDTH}")
        padding += int(width or 0) + int(precision or 0)
        check_length(padding)
        if verb in "sv":
            text = as_text(value) if precision is None else as_text(value)[: int(precision)]
        elif verb == "q":
            text = _quoted(as_text(value))
        elif verb in "dxXob" and isinstance(value, int):
            text = format(value, verb)
        elif verb in "xX" and isinstance(value, str):
            text = value.encode(errors="surrogateescape").hex()
        elif verb in "feg" and isinstance(value, int | float):
            text = format(float(value), f".{precision or 6}{verb}" if verb != "g" else "g")
        elif verb == "t" and isinstance(value, bool):
            text = as_text(value)
        else:
            return f"%!{verb}({as_text(value)})"
        if "-" in flags:
            return text.ljust(int(width or 0))
        return text.rjust(int(width or 0), "0" if "0" in flags and verb in "dxXobfeg" else " ")

    result = _VERB.sub(formatted, pattern)
    return result + (f"%!(EXTRA {', '.join(map(as_text, left))})" if left else "")


BUILT_IN: dict[str, Callable[..., Any]] = {
    "and": _and,
    "or": _or,
    "not": lambda value: not is_true(value),
    "eq": _equal,
    "ne": lambda first, second: not _equal(first, second),
    "lt": lambda first, second: first < second,
    "le": lambda first, second: first <= second,
    "gt": lambda first, second: first > second,
    "ge": lambda first, second: first >= second,
    "len": _length,
    "index": _index,
    "join": _join,
    "print": _print,
    "println": _print_line,
    "printf": _print_formatted,
}
