"""`.env` files and the `env_file` of services: lines of the form `NAME=VALUE`, with optional quotes."""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from shoal.compose.loading.inputs import Inputs
from shoal.compose.loading.interpolation import Variables
from shoal.errors import InvalidArgument
from shoal.language.confidential import looks_confidential
from shoal.language.texts import ellipsis
from shoal.lib.user_text import lines_of
from shoal.model.stacks.effects import Effect, file_advice

MAX_QUOTED_CHARACTERS = 80
_EXPORT = re.compile(r"export[^\S\n]+")
# `NAME: VALUE` is valid, too; a name alone takes its value from the environment
_NAME = re.compile(r"(?P<name>[\w.\-\[\]]+)[^\S\n]*(?P<sign>[=:]|(?=\n|$))[^\S\n]*")
_ESCAPE = re.compile(r"""\\(?:[abcfnrtv$"\\]|0[0-7]{0,3})""")
_ESCAPED = {
    "a": "\a", "b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v", '"': '"', "\\": "\\",
    "$": "$$",  # variables are replaced later
}  # fmt: skip


class Assignment(NamedTuple):
    """`value`: with `$$` for each literal dollar sign; None for a name alone."""

    name: str
    value: str | None
    line: int


def parse_env_file(
    text: str,
    file: str,
    environment: Mapping[str, str],
    warn: Callable[[Effect], None] = lambda _: None,
    inputs: Inputs | None = None,
    *,
    earlier: Mapping[str, str] | None = None,
    unset: dict[str, str] | None = None,
) -> dict[str, str]:
    """Parse an env file like Compose does.

    Variables in values are replaced, except in single quotes. Quoted values may span lines; double quotes allow
    escapes.

    Args:
        text: the content.
        file: its name for messages.
        environment: variables for values and for names without one; takes precedence over earlier lines.
        warn: called for each variable that is used but not set.
        inputs: notes the variables that are used.
        earlier: the variables of earlier files; earlier lines take precedence over them.
        unset: gets each variable that is used but not set, with the name of the one in whose value it is.

    Raises:
        InvalidArgument: a malformed line or an unclosed quote; names file and line.
    """
    found: dict[str, str] = {}
    variables = Variables(ChainMap(dict(environment), found, dict(earlier or {})), inputs=inputs)
    for name, value, line in assignments_of(text, file):
        if value is None:
            if name in variables.values:
                found[name] = variables.values[name]
            continue
        known = len(variables.unset)
        try:
            found[name] = variables.text(value)
        except ValueError as error:
            raise InvalidArgument(f"{file}:{line}: {error}") from None
        for missing in variables.unset[known:]:
            if unset is not None:
                unset.setdefault(missing, name)
            # what follows a dollar sign in a password is a part of that password
            what = f"a variable in {name}" if looks_confidential(name) else f"the variable {missing}"
            warn(file_advice(f"{what} is not set; write $$ for a dollar sign", file, line))
    return found


def assignments_of(text: str, file: str) -> Iterator[Assignment]:
    """Yield what an env file says, without replacing variables. Raises like `parse_env_file`."""
    text = "\n".join(lines_of(text))
    position, counted, line = 0, 0, 1
    while (position := _next_statement(text, position)) < len(text):
        line, counted = line + text.count("\n", counted, position), position
        if export := _EXPORT.match(text, position):
            position = export.end()
        name = _NAME.match(text, position)
        if name is None:
            written = ellipsis(text[position:].partition("\n")[0], MAX_QUOTED_CHARACTERS)
            raise InvalidArgument(f'{file}:{line}: "{written}" is not of the form NAME=VALUE')
        if not name["sign"]:
            position = name.end()
            yield Assignment(name["name"], None, line)
            continue
        try:
            value, is_literal, position = _value(text, name.end())
        except ValueError as error:
            raise InvalidArgument(f"{file}:{line}: {error}") from None
        yield Assignment(name["name"], value.replace("$", "$$") if is_literal else value, line)


def parse_raw_env_file(text: str, environment: Mapping[str, str]) -> dict[str, str]:
    """Parse a file whose values are literal, without quotes, trailing comments or variables."""
    found = {}
    for line in lines_of(text):
        name, has_value, value = line.lstrip().partition("=")
        if not name or name.startswith("#"):
            continue
        if has_value:
            found[name] = value
        elif name.strip() in environment:
            found[name.strip()] = environment[name.strip()]
    return found


def _next_statement(text: str, position: int) -> int:
    """Skip whitespace and comments."""
    while position < len(text):
        if text[position] == "#":
            end = text.find("\n", position)
            position = end if end >= 0 else len(text)
        elif text[position].isspace():
            position += 1
        else:
            break
    return position


def _value(text: str, start: int) -> tuple[str, bool, int]:
    """Return a value, whether it is literal (no variables), and its end. Raises ValueError."""
    quote = text[start : start + 1]
    if quote not in {"'", '"'}:
        end = text.find("\n", start)
        end = end if end >= 0 else len(text)
        return text[start:end].partition(" #")[0].rstrip(), False, end
    position, parts = start + 1, []
    while position < len(text):
        letter = text[position]
        if letter == "\\" and position + 1 < len(text):
            # other escapes are resolved below, and only in double quotes
            pair = text[position : position + 2]
            parts.append(quote if pair[1] == quote and quote == "'" else pair)
            position += 2
            continue
        if letter == quote:
            end = text.find("\n", position)
            rest = text[position + 1 : end if end >= 0 else None].strip()
            if rest and not rest.startswith("#"):
                rest = ellipsis(rest, MAX_QUOTED_CHARACTERS)
                raise ValueError(f"{rest} follows the closing quote; write quotes within the value as \\{quote}")
            value = "".join(parts)
            return (value, True, position + 1) if quote == "'" else (_ESCAPE.sub(_unescape, value), False, position + 1)
        parts.append(letter)
        position += 1
    raise ValueError(f"the quote {quote} is not closed")


def _unescape(match: re.Match[str]) -> str:
    letter = match[0][1]
    if letter == "0":
        return chr(int(match[0][1:], 8))
    return _ESCAPED.get(letter, match[0])
