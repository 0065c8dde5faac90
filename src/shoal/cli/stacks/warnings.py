"""Prints the warnings about a stack's files that its live release didn't have.

A warning that comes with every deployment teaches people to overlook the next one. A plan shows all of them.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable

import click

from shoal.compose.problems import without_repeats
from shoal.model.deployments import LiveRelease

DIGEST_CHARACTERS = 12
_FILE_AND_LINE = re.compile(r"^[^:]+:[0-9]+: ")


def digest_of(warning: str) -> str:
    """A warning stays the same if its line shifts, or another checkout has another path to its file."""
    return hashlib.sha256(_FILE_AND_LINE.sub("", warning).encode(errors="replace")).hexdigest()[:DIGEST_CHARACTERS]


def is_new(warning: str, live: LiveRelease) -> bool:
    return live.sources is None or digest_of(warning) not in live.sources.warning_digests


def print_warning_lines(warnings: Iterable[str]) -> None:
    for line in without_repeats(warnings):
        click.echo(f"warning: {line}", err=True)
