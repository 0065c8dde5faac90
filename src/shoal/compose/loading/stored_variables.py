"""Turns env files into a stack's stored variables, and those into the text of an env file again.

A stored value is written as in a Compose file, with `$$` for a dollar sign. So it can refer to an earlier variable.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from shoal.compose.loading.env_files import assignments_of, parse_env_file
from shoal.compose.loading.interpolation import Variables
from shoal.errors import InvalidArgument
from shoal.language.sops import is_encrypted
from shoal.model.stacks.effects import Effect
from shoal.model.variables import StoredVariables

# stands for a file's name in messages
STORED = "the stored variables"
_NEEDS_NO_QUOTES = re.compile(r"[\w./:@,+=%-]*")
_ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r"})


class StoredEnvFile(NamedTuple):
    """The stored variables as a loader gets them. `replaces`: whether they stand for the file at an absolute path."""

    text: str
    replaces: Callable[[str], bool]


def escaped(text: str) -> str:
    """Return the value to store for a text that is meant literally."""
    return text.replace("$", "$$")


def values_to_store(texts: Mapping[str, str]) -> dict[str, str]:
    """Read env files, given by their names. Nothing comes from the shell, which is another one for everybody.

    Raises:
        InvalidArgument: a malformed line, or a value that the files don't give completely.
    """
    values: dict[str, str] = {}
    meant: dict[str, str] = {}
    for file, text in texts.items():
        for name, value, line in assignments_of(text, file):
            if value is None:
                raise InvalidArgument(f"{file}:{line}: this line has no value to store; write NAME=VALUE, or remove it")
            if is_encrypted(value):
                raise InvalidArgument(f"{file}:{line}: {name} is still encrypted by SOPS; decrypt the file first")
            values[name] = value
        meant |= parse_env_file(text, file, {}, _refuse_unset, earlier=meant)
    if broken_values(values) or parse_env_file(env_file_text(values), STORED, {}) != meant:
        # A name is set twice, and a reference depends on that. Each name is stored only once.
        return {name: escaped(value) for name, value in meant.items()}
    return values


def _refuse_unset(advice: Effect) -> None:
    other_remedies = "or put the value into single quotes, or set that variable in an earlier line"
    raise InvalidArgument(f"{advice.place.text}: {advice.text}, {other_remedies}")


def broken_values(values: Mapping[str, str]) -> list[str]:
    """Return the names of the variables that need one which isn't before them."""
    known: dict[str, str] = {}
    broken = []
    for name, value in values.items():
        variables = Variables(known)
        try:
            known[name] = variables.text(value)
        except ValueError:
            broken.append(name)
        else:
            broken += [name] if variables.unset else []
    return broken


def meant_values(stored: StoredVariables | None) -> dict[str, str]:
    """Return the values as tasks get them. One that needs the shell of a deployment is left out."""
    known: dict[str, str] = {}
    for variable in stored.variables if stored is not None else ():
        with suppress(ValueError):
            known[variable.name] = Variables(known).text(variable.value)
    return known


def env_file_text(values: Mapping[str, str]) -> str:
    return "".join(f"{name}={_quoted(value)}\n" for name, value in values.items())


def _quoted(value: str) -> str:
    """Prefer the forms that shells and other readers of env files understand alike."""
    if _NEEDS_NO_QUOTES.fullmatch(value):
        return value
    has_references = "$" in value.replace("$$", "")
    if has_references or re.search(r"['\\\r\n]", value):
        return f'"{value.translate(_ESCAPES)}"'
    literal = value.replace("$$", "$")
    return f"'{literal}'"
