"""Finds the commands in a remedy, and reads them with the grammar of `shoal`, which includes that of `docker`."""

from __future__ import annotations

import re
import shlex

import click

from shoal.cli.main import shoal

_COMMAND = re.compile(r"`((?:shoal|docker) [^`]+)`|(?:^|: |\()((?:shoal|docker) [a-z][^;,`()|]*)")
_PLACEHOLDERS = {
    "SIZE": "1g",
    "ADDRESS": "192.0.2.9",
    "PROVIDER:SECRET": "cloudflare:dns",
    "PORT": "80",
    "SUBNETS": "192.0.2.0/24",
}


def commands_in(remedy: str) -> list[str]:
    return [(quoted or bare).strip() for quoted, bare in _COMMAND.findall(remedy)]


def parse(line: str) -> None:
    """Raises click.UsageError."""
    command, context, name = shoal, None, "shoal"
    words = [_PLACEHOLDERS.get(word, word) for word in shlex.split(line)[1:]]
    while isinstance(command, click.Group):
        context = click.Context(command, context, name)
        name, command, words = command.resolve_command(context, words)
    command.make_context(name, words, context)
