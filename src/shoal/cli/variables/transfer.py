"""`env push` and `env pull`. Neither overwrites a value unasked that may exist nowhere else."""

from __future__ import annotations

import hashlib
import os
import posixpath
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import click
import msgspec

from shoal.cli.deployments.effects.consent import has_person, says_yes
from shoal.cli.session import connect
from shoal.cli.stacks.files import choose_files, read_file, read_once, read_project
from shoal.cli.stacks.stored_variables import path_of, stored_variables
from shoal.cli.variables.first_push import first_push_losses
from shoal.cli.windows import local_path
from shoal.client.author import author
from shoal.compose.loading.stored_variables import env_file_text, values_to_store
from shoal.core.effects.wording import listed_names
from shoal.core.variables.changes import check_variables, difference, push_losses
from shoal.errors import InvalidArgument, ShoalError
from shoal.language.texts import counted
from shoal.lib.files import write_stream
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line
from shoal.lib.user_text import decode_text
from shoal.model.variables import StoredVariables, Variable, VariablePush

NOT_STORED = "nothing was stored"


def push_files(stack: str, given: Json) -> None:
    paths = given["env_file"] or _env_files_of_project(given["compose_file"])
    values = values_to_store({path: decode_text(read_once()(path), path) for path in paths})
    files = ", ".join(paths)
    if not values:
        raise InvalidArgument(f"{NOT_STORED}, since {files} has no variables")
    variables = tuple(Variable(name=name, value=value) for name, value in values.items())
    check_variables(variables)
    stored = stored_variables(stack, with_shared=False) or StoredVariables()
    push = VariablePush(variables=variables, source=_source_of(paths), version=stored.version)
    if not given["accept_losses"]:
        losses = list(push_losses(stored, push)) if stored.version else first_push_losses(stack, values, given)
        _obtain_consent(files, losses)
    connect().post(path_of(stack), msgspec.to_builtins(push))
    click.echo(f"Stored {counted(len(values), 'variable')} of {files} for the next deployment of {stack}")
    if stored.version:
        for verb, names in zip(("Added", "Changed", "Removed"), difference(stored.values, values), strict=True):
            if names:
                click.echo(f"{verb} {', '.join(names)}")


def note_name_from_file(stack: str, given: Json) -> None:
    """The name chooses the stored variables, so they can't supply it to a checkout that has no `.env`."""
    with suppress(ShoalError):
        if read_project({"compose_file": given["compose_file"]}, StoredVariables()).name_in_files == stack:
            return
    remedy = f"write `name: {stack}` in the Compose file, or name the stack in each command"
    click.echo(f"note: a checkout without this file doesn't know the stack's name: {remedy}", err=True)


def _env_files_of_project(compose_files: Sequence[str]) -> Sequence[str]:
    """Return those that a deployment would read. A named stack needs no project."""
    with suppress(InvalidArgument):
        if found := choose_files(compose_files, ()).env_files:
            return found
    if not compose_files and Path(".env").exists():
        return [".env"]
    raise InvalidArgument("found no .env to store: create it, or name a file with --env-file")


def _source_of(paths: Sequence[str]) -> str:
    """Nothing tells one pipe from another, so these have no source."""
    files = [Path(local_path(path)).expanduser() for path in paths]
    if "-" in paths or not all(file.is_file() for file in files):
        return ""
    return hashlib.sha256(repr([author(), *map(os.path.realpath, files)]).encode()).hexdigest()[:16]


def _obtain_consent(files: str, losses: Sequence[str]) -> None:
    if not losses:
        return
    text = "\n".join([f"pushing {files} would:", *(printable_line(f"  {loss}") for loss in losses)])
    if not has_person():
        remedy = "check that this is the right file, or add --accept-losses; `shoal env set` changes single variables"
        raise InvalidArgument(f"{NOT_STORED}, since {text}\n{remedy}")
    click.echo(f"warning: {text}", err=True)
    if not says_yes("Push anyway?"):
        raise InvalidArgument(NOT_STORED)


def pull_file(stack: str, stored: StoredVariables, given: Json) -> None:
    content = env_file_text(stored.values).encode()
    if given["output"] == "-":
        click.echo(content, nl=False)
        return
    path = given["output"] or _env_file_to_write(given["compose_file"])
    file = Path(os.path.realpath(Path(local_path(path)).expanduser()))
    if file.exists() and not file.is_file():
        raise InvalidArgument(f"{path} is no regular file: name another with --output, or - for standard output")
    if file.exists() and not given["force"]:
        present = _values_in(path)
        if present == stored.values:
            click.echo(f"{path} already has the variables of {stack}")
            return
        _check_nothing_is_lost(path, present, stored.values)
    try:
        write_stream(file, [content], sync=False)
    except OSError as error:
        raise InvalidArgument(f"{path}: {error.strerror}") from None
    click.echo(f"Wrote {counted(len(stored.variables), 'variable')} of {stack} to {path}")


def _env_file_to_write(compose_files: Sequence[str]) -> str:
    with suppress(InvalidArgument):
        chosen = choose_files(compose_files, ())
        return next(iter(chosen.env_files), posixpath.join(posixpath.dirname(chosen.files[0]), ".env"))
    return ".env"


def _values_in(path: str) -> Mapping[str, str] | None:
    """Return None if the file can't be understood."""
    try:
        return values_to_store({path: decode_text(read_file(path), path)})
    except ShoalError:
        return None


def _check_nothing_is_lost(path: str, present: Mapping[str, str] | None, stored: Mapping[str, str]) -> None:
    if present is None:
        what = "content that can't be compared"
    elif own := [name for name, value in present.items() if stored.get(name) != value]:
        what = f"its own value of {listed_names(own)}"
    else:
        return
    raise InvalidArgument(f"nothing was written, since {path} has {what}: add --force, or use --output FILE")
