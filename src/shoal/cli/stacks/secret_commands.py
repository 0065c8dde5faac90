"""Gets the values of secrets from their `x-command`, which asks a password manager on this machine.

A Compose file may be a stranger's, so no command runs without consent. The output only ever stays in memory.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import shlex
import subprocess
import sys
import threading
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

import click

from shoal.cli.effects import print_effects
from shoal.cli.windows import local_path
from shoal.compose.stack import SecretCommand, Stack
from shoal.core.validation.payload import MAX_SECRET_BYTES
from shoal.errors import InvalidArgument
from shoal.model.base import replace
from shoal.model.stacks.effects import caution

# a person may have to unlock the password manager
COMMAND_SECONDS = 120.0
Question = Callable[[str], bool]


def with_command_outputs(stack: Stack, ask: Question | None, *, is_allowed: bool) -> Stack:
    """Return a stack whose secrets have their data. Raises InvalidArgument.

    `ask`: None if no person is there. `is_allowed`: by the flag.
    """
    commands = stack.secret_commands
    if commands and not is_allowed:
        _obtain_consent(commands.values(), ask)
    secrets = dict(stack.secrets)
    for name, command in commands.items():
        secrets[name] = {**secrets[name], "Data": base64.b64encode(_output_of(command)).decode()}
    return replace(stack, secrets=secrets)


def _obtain_consent(commands: Collection[SecretCommand], ask: Question | None) -> None:
    if ask is None:
        lines = [f"{command.where}: runs {_shown(command)}" for command in commands]
        raise InvalidArgument("\n".join([*lines, "if you trust these files, add --allow-commands"]))
    for command in commands:
        note = _consent_file(command)
        if note.exists():
            continue
        click.echo(f"{command.where}: runs this command on your machine:\n  {_shown(command)}", err=True)
        if not ask("Allow that for this project, now and in future?"):
            raise InvalidArgument("the command wasn't allowed, so nothing was changed")
        try:
            note.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            note.touch()
        except OSError as error:
            print_effects([caution(f"your answer can't be saved in {note.parent}: {error.strerror}")])


def _consent_file(command: SecretCommand) -> Path:
    """The name is a digest, since a command's arguments may have a token."""
    settings = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")
    subject = json.dumps([str(_folder_of(command)), *command.words])
    return settings / "shoal" / "allowed-commands" / hashlib.sha256(subject.encode()).hexdigest()


def _folder_of(command: SecretCommand) -> Path:
    return Path(local_path(command.folder)).resolve()


def _shown(command: SecretCommand) -> str:
    """Control characters must not hide a part of the command."""
    return "".join(each if each.isprintable() else ascii(each)[1:-1] for each in shlex.join(command.words))


def _output_of(command: SecretCommand) -> bytes:
    program = command.words[0]

    def failure(reason: str) -> InvalidArgument:
        return InvalidArgument(f"{command.where}: {program} {reason}, so nothing was changed")

    # prompts use the terminal; the variables of `.env` are the project's, and don't count
    source = None if sys.stdin is not None and sys.stdin.isatty() else subprocess.DEVNULL
    reading, writing = os.pipe()
    with os.fdopen(reading, "rb", buffering=0) as pipe:
        try:
            process = subprocess.Popen(command.words, cwd=_folder_of(command), stdin=source, stdout=writing)
        except OSError as error:
            os.close(writing)
            raise failure(f"can't be run ({error.strerror})") from None
        with process:
            try:
                output, is_late = _collect(process, pipe, writing)
            finally:
                process.kill()
    if len(output) > MAX_SECRET_BYTES:
        raise failure(f"has printed more than the {MAX_SECRET_BYTES:,} bytes of a secret")
    if is_late:
        raise failure(f"hasn't ended within {COMMAND_SECONDS:g} s")
    if process.returncode:
        raise failure(f"has exited with {process.returncode}")
    if not output.strip():
        raise failure("has printed nothing")
    # most programs end their output with a line end, which is no part of the password
    return output[:-2] if output.endswith(b"\r\n") else output.removesuffix(b"\n")


def _collect(process: subprocess.Popen[bytes], pipe: BinaryIO, writing: int) -> tuple[bytes, bool]:
    """Return what a process prints until it ends, and whether it was late. This closes the pipe's end `writing`.

    A child that it leaves running, such as a password manager's agent, keeps the pipe open. So a mark ends the output.
    """
    mark, late, output = os.urandom(16), threading.Event(), b""

    def mark_the_end() -> None:
        try:
            process.wait(COMMAND_SECONDS)
        except subprocess.TimeoutExpired:
            late.set()
        with suppress(OSError), os.fdopen(writing, "wb", buffering=0) as end:
            end.write(mark)

    threading.Thread(target=mark_the_end, daemon=True).start()
    while mark not in output and len(output) <= MAX_SECRET_BYTES + len(mark) and (piece := pipe.read(1 << 16)):
        output += piece
    return output.partition(mark)[0], late.is_set()
