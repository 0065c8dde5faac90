"""Marks the values of a service that a plan compares, but doesn't print."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from shoal.language.confidential import MIN_PASSWORD_CHARACTERS, is_shown_in_plans, looks_confidential
from shoal.lib.json_types import ReadOnlyJson

_COMMANDS = frozenset({"Args", "Command", "Test"})
_FREE_PAIRS = frozenset({"Labels", "Options", "DriverOpts"})


class Masked(str):
    """Compares like its text, but is printed without it."""

    __slots__ = ()

    def __str__(self) -> str:
        return "…"


class MaskedVariable(Masked):
    __slots__ = ()

    def __str__(self) -> str:
        return self.partition("=")[0] + "=…"


def passwords_in(variables: Mapping[str, str], stored_names: Collection[str] = ()) -> set[str]:
    """Return the values that must not be printed, wherever they were interpolated. Any stored variable is one."""
    values = [value for name, value in variables.items() if name != "PWD" and looks_confidential(f"{name}={value}")]
    values += (variables[name] for name in stored_names if name != "COMPOSE_PROJECT_NAME")
    return {each for each in values if len(each) >= MIN_PASSWORD_CHARACTERS}


def masked(
    one: ReadOnlyJson, other: ReadOnlyJson, passwords: Collection[str], *, hides_variables: bool = False
) -> tuple[Any, Any]:
    """Return two specs in which a value is masked if it may have a password in either.

    `hides_variables`: also those that are too short for one.
    """
    known = set(passwords)
    for spec in (one, other):
        lines = spec.get("TaskTemplate", {}).get("ContainerSpec", {}).get("Env") or ()
        known |= passwords_in(dict(line.partition("=")[::2] for line in lines))
    return _masked(one, other, "", known, hides_variables), _masked(other, one, "", known, hides_variables)


def _masked(value: Any, counterpart: Any, field: str, passwords: Collection[str], hides_variables: bool) -> Any:
    def is_confidential(*words: str) -> bool:
        text = " ".join(words)
        return looks_confidential(text) or any(each in text for each in passwords)

    if field == "Env":
        return _masked_variables(value or [], counterpart or [], hides_all=hides_variables)
    if field in _COMMANDS and value and is_confidential(*value, *(counterpart or ())):
        return Masked(value)
    if not isinstance(value, Mapping):
        return value
    others = counterpart or {}
    if field in _FREE_PAIRS:
        return {
            key: Masked(text) if is_confidential(key, text, others.get(key, "")) else text
            for key, text in value.items()
        }
    return {key: _masked(each, others.get(key), key, passwords, hides_variables) for key, each in value.items()}


def _masked_variables(lines: list[str], others: list[str], *, hides_all: bool) -> list[str]:
    """Any variable may have a password, unless its value is too short for one."""
    if len(lines) != len(others):
        # such lists are printed whole
        lines = [each for each in lines if each not in others]
    return [MaskedVariable(each) if hides_all else _masked_variable(each) for each in lines]


def _masked_variable(line: str) -> str:
    name, _, value = line.partition("=")
    if is_shown_in_plans(name, value):
        return line
    return MaskedVariable(line)
