"""`shoal env …`: the variables that the swarm keeps for a stack, in place of its `.env`."""

from __future__ import annotations

import sys
from typing import Any

import click
import msgspec

from shoal.cli.grammar import LazyGroup, command, flag
from shoal.cli.project_names import stack_name
from shoal.cli.session import Column, confirm_removal, connect, print_list
from shoal.cli.stacks.stored_variables import path_of, stored_variables
from shoal.core.variables.changes import check_stack_name, check_variables, none_stored
from shoal.errors import InvalidArgument
from shoal.lib.units import format_time_seconds
from shoal.lib.user_files import read_limited
from shoal.lib.user_text import decode_text
from shoal.model.variables import StoredVariables, Variable, VariableEdit

_HERE = "shoal.cli.commands.env"
_COMPOSE_FILE = flag("--compose-file", "strings", "Compose file of the project", short="-c", many=True)

env = LazyGroup(
    "env",
    lazy={
        "ls": (f"{_HERE}:list_variables", "List the names of a stack's variables, and who changed them when"),
        "pull": (f"{_HERE}:pull", "Write a stack's variables to .env"),
        "push": (f"{_HERE}:push", "Store .env in the swarm, for all deployments of a stack"),
        "set": (f"{_HERE}:set_variables", "Set stored variables"),
        "unset": (f"{_HERE}:unset_variables", "Remove stored variables"),
    },
    aliases={"list": "ls"},
    help="Manage the variables that the swarm keeps in place of a stack's .env",
)


def _stack(name: str | None, given: dict[str, Any]) -> str:
    stack = stack_name(name, given)
    check_stack_name(stack)
    return stack


def _stored(stack: str, *, with_values: bool = True, with_shared: bool = True) -> StoredVariables:
    if (stored := stored_variables(stack, with_values=with_values, with_shared=with_shared)) is None:
        raise none_stored(stack)
    return stored


@command("push", "[OPTIONS] [STACK]", "Store .env in the swarm, for all deployments of a stack")
@flag("--accept-losses", text="Say yes to removing variables, and to replacing values from elsewhere")
@_COMPOSE_FILE
@flag("--env-file", "list", "File to store instead of .env (- is standard input)", many=True)
@click.argument("name", metavar="STACK", required=False)
def push(name: str | None, **given: Any) -> None:
    from shoal.cli.variables.transfer import note_name_from_file, push_files

    stack = _stack(name, given)
    push_files(stack, given)
    if name is None:
        note_name_from_file(stack, given)


@command("pull", "[OPTIONS] [STACK]", "Write a stack's variables to .env")
@_COMPOSE_FILE
@flag("--force", text="Overwrite a file that has other values", short="-f")
@flag("--output", "string", "File to write instead of .env (- is standard output)", short="-o")
@click.argument("name", metavar="STACK", required=False)
def pull(name: str | None, **given: Any) -> None:
    from shoal.cli.variables.transfer import pull_file

    stack = _stack(name, given)
    pull_file(stack, _stored(stack), given)


@command("ls", "[OPTIONS] [STACK]", "List the names of a stack's variables, and who changed them when")
@_COMPOSE_FILE
@flag("--format", "string", "json, or a template such as {{.Name}}")
@click.argument("name", metavar="STACK", required=False)
def list_variables(name: str | None, **given: Any) -> None:
    columns = [
        Column("Name", "NAME", lambda each: each.name),
        Column("Changed", "CHANGED", lambda each: format_time_seconds(each.changed_at_ns)),
        Column("By", "BY", lambda each: each.author),
    ]
    variables = _stored(_stack(name, given), with_values=False).variables
    if any(each.pattern for each in variables):
        columns.append(Column("Pattern", "SHARED AS", lambda each: each.pattern))
    print_list(columns, sorted(variables, key=lambda each: each.name), given["format"])


@command("set", "[OPTIONS] [STACK] NAME=VALUE [NAME=VALUE...]", "Set stored variables")
@_COMPOSE_FILE
@flag("--stdin", text="Take one NAME, and read its value from standard input")
@click.argument("words", metavar="NAME=VALUE", nargs=-1, required=True)
def set_variables(words: tuple[str, ...], **given: Any) -> None:
    """Values are taken literally."""
    from shoal.compose.loading.stored_variables import escaped

    name, pairs = (words[0], words[1:]) if len(words) > 1 and "=" not in words[0] else (None, words)
    if given["stdin"]:
        if len(pairs) > 1 or "=" in pairs[0]:
            raise InvalidArgument("--stdin takes one name, without a value")
        text = decode_text(read_limited(sys.stdin.buffer, "standard input"), "standard input")
        if not text:
            raise InvalidArgument(f"standard input is empty; for an empty value, write {pairs[0]}=")
        values = {pairs[0]: text.removesuffix("\n").removesuffix("\r")}
    elif all("=" in pair for pair in pairs):
        values = dict(pair.partition("=")[::2] for pair in pairs)
    else:
        raise InvalidArgument("write each variable as one word NAME=VALUE, or use --stdin")
    variables = tuple(Variable(name=key, value=escaped(value)) for key, value in values.items())
    check_variables(variables)
    stack = _stack(name, given)
    connect().post(f"{path_of(stack)}/edit", msgspec.to_builtins(VariableEdit(variables=variables)))
    click.echo(f"Set {', '.join(values)} for the next deployment of {stack}")


@command("unset", "[OPTIONS] [STACK] [NAME...]", "Remove stored variables")
@flag("--all", text="Remove all, so that deployments read .env again")
@_COMPOSE_FILE
@flag("--force", text="Don't ask before removing all", short="-f")
@click.argument("words", metavar="NAME", nargs=-1)
def unset_variables(words: tuple[str, ...], **given: Any) -> None:
    """The first of several words is a stack if one of that name has variables."""
    from shoal.compose.loading.stored_variables import broken_values

    if given["all"]:
        _remove_all(words, given)
        return
    if not words or any("=" in word for word in words):
        raise InvalidArgument("name the variables to remove, without values, or use --all")
    is_stack_named = len(words) > 1 and _has_variables(words[0])
    stack, names = (words[0], words[1:]) if is_stack_named else (_stack(None, given), words)
    stored = _stored(stack)
    if shared := next((each for each in stored.variables if each.pattern and each.name in names), None):
        remedy = f"set it to nothing for this stack, or use `shoal env unset '{shared.pattern}' {shared.name}`"
        raise InvalidArgument(f"nothing was removed, since {stack} shares {shared.name} with other stacks: {remedy}")
    values = stored.values
    remaining = {name: value for name, value in values.items() if name not in names}
    if broken := sorted(set(broken_values(remaining)).difference(broken_values(values))):
        raise InvalidArgument(f"nothing was removed, since {', '.join(broken)} would lack a part: change that first")
    connect().post(f"{path_of(stack)}/edit", msgspec.to_builtins(VariableEdit(removed=names)))
    click.echo(f"Removed {', '.join(names)} for the next deployment of {stack}")


def _has_variables(stack: str) -> bool:
    return stored_variables(stack, with_values=False) is not None


def _remove_all(words: tuple[str, ...], given: dict[str, Any]) -> None:
    if len(words) > 1:
        raise InvalidArgument("--all takes a stack, and no names of variables")
    stack = _stack(next(iter(words), None), given)
    _stored(stack, with_values=False, with_shared=False)
    confirm_removal(f"WARNING! This will remove all stored variables of {stack}.", force=bool(given["force"]))
    connect().delete(path_of(stack))
    instead = "get only the shared ones" if _has_variables(stack) else "read .env again"
    click.echo(f"Removed the stored variables of {stack}; its deployments {instead}")
