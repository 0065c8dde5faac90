"""What a push or an edit makes of a stack's variables. No message has a value."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from shoal.core.effects.wording import listed_names
from shoal.errors import InvalidArgument, NotFound
from shoal.model.base import replace
from shoal.model.variables import StoredVariables, Variable, VariableEdit, VariablePush

# together, they keep the record below the size of a log entry
MAX_VARIABLES = 1000
MAX_VARIABLE_BYTES = 500 * 1024
MAX_REMOVED = 200
MAX_SOURCE_CHARACTERS = 64
_NAME = re.compile(r"[\w.\-\[\]]{1,255}")
_STACK_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}")


class Difference(NamedTuple):
    """The names of the variables that differ between two sets."""

    added: list[str]
    changed: list[str]
    removed: list[str]


def difference(before: Mapping[str, str], after: Mapping[str, str]) -> Difference:
    return Difference(
        added=[name for name in after if name not in before],
        changed=[name for name in after if name in before and before[name] != after[name]],
        removed=[name for name in before if name not in after],
    )


def is_stack_name(name: str) -> bool:
    """A pattern counts too, unless it matches every name: it would replace each project's `.env`."""
    return bool(name.strip("*")) and _STACK_NAME.fullmatch(name.replace("*", "x")) is not None


def check_stack_name(name: str) -> None:
    """Raises InvalidArgument. It quotes nothing, since a misplaced word may be a value."""
    if not is_stack_name(name):
        raise InvalidArgument(
            "the stack's name is invalid: use up to 63 letters, digits, dashes and underscores, "
            "or a pattern such as 'pr-*'"
        )


def none_stored(stack: str) -> NotFound:
    return NotFound(f"stack {stack} has no stored variables: store its whole .env first, with `shoal env push {stack}`")


def check_variables(variables: Sequence[Variable]) -> None:
    """Raises InvalidArgument."""
    if len(variables) > MAX_VARIABLES:
        raise InvalidArgument(f"a stack can store {MAX_VARIABLES} variables, and these are {len(variables)}")
    for each in variables:
        if not _NAME.fullmatch(each.name):
            raise InvalidArgument("a variable's name is invalid: use up to 255 letters, digits and underscores")
        if re.search("[\0\ud800-\udfff]", each.value):
            raise InvalidArgument(f"the value of {each.name} is not text in UTF-8: encode it, or use a secret")
    if sum(len(f"{each.name}{each.value}".encode()) for each in variables) > MAX_VARIABLE_BYTES:
        raise InvalidArgument(
            f"a stack can store {MAX_VARIABLE_BYTES >> 10} KiB of variables: put long values into secrets or configs"
        )


def after_push(stored: StoredVariables, push: VariablePush, author: str, now_ns: int) -> StoredVariables:
    """Raises InvalidArgument."""
    if not push.variables:
        raise InvalidArgument("there are no variables to store")
    values = {each.name: each.value for each in push.variables}
    stamp = Variable(name="", author=author, changed_at_ns=now_ns, source=push.source[:MAX_SOURCE_CHARACTERS])
    return _with_values(stored, values, stamp)


def after_edit(stored: StoredVariables, edit: VariableEdit, author: str, now_ns: int) -> StoredVariables:
    """Raises InvalidArgument, and NotFound for a name to remove that isn't stored."""
    if unknown := set(edit.removed) - stored.values.keys():
        raise NotFound(f"nothing was changed, since {listed_names(unknown)} isn't stored: see `shoal env ls`")
    values = stored.values | {each.name: each.value for each in edit.variables}
    for name in set(edit.removed):
        del values[name]
    return _with_values(stored, values, Variable(name="", author=author, changed_at_ns=now_ns))


def _with_values(stored: StoredVariables, values: Mapping[str, str], stamp: Variable) -> StoredVariables:
    """`stamp` has the author, time and source for those that change."""
    unchanged = {each.name: each for each in stored.variables if values.get(each.name) == each.value}
    variables = [unchanged.get(name) or replace(stamp, name=name, value=value) for name, value in values.items()]
    check_variables(variables)
    removed = [each for each in stored.removed if each.name not in values]
    removed += (replace(stamp, name=each.name) for each in stored.variables if each.name not in values)
    return StoredVariables(variables=tuple(variables), removed=tuple(removed[-MAX_REMOVED:]))


def contradicted_names(values: Mapping[str, str], live_lines: Collection[str]) -> list[str]:
    """Return the variables that services have only with other values. `live_lines`: all their `NAME=VALUE`."""
    lines = set(live_lines)
    with_value = {name for name, _, value in (line.partition("=") for line in lines) if value}
    return [name for name, value in values.items() if name in with_value and f"{name}={value}" not in lines]


def push_losses(stored: StoredVariables, push: VariablePush) -> Iterator[str]:
    """Say what a push would take away. A file may freely change the values that have come from that very file."""
    values = {each.name: each.value for each in push.variables}
    for each in stored.variables:
        is_own = bool(push.source) and each.source == push.source
        if each.name not in values:
            yield f"remove {each.name}, which {each.author} has set"
        elif values[each.name] != each.value and not is_own:
            yield f"replace the value of {each.name}, which {each.author} has set"
    for each in stored.removed:
        if each.name in values:
            yield f"bring back {each.name}, which {each.author} has removed"
