"""Decides whether a command with harmful effects goes on: a person is asked, and a script is refused."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

import click

from shoal.cli.deployments.effects.output import print_warnings, refusal_lines
from shoal.core.effects.harm import harmful
from shoal.errors import InvalidArgument
from shoal.model.stacks.effects import Effect


def is_on_terminal() -> bool:
    return all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr))


def has_person() -> bool:
    """CI may give its jobs a terminal, at which nobody sits."""
    return is_on_terminal() and not os.environ.get("CI")


def says_yes(question: str) -> bool:
    click.echo(f"{question} [y/N] ", nl=False, err=True)
    return sys.stdin.readline().strip().lower() in ("y", "yes")


class Consent:
    """One command's consent to its effects.

    Args:
        is_given: by --accept-losses.
        is_dry_run: nobody is asked, so the plan shows what a script would get.
    """

    def __init__(self, *, is_given: bool, is_dry_run: bool = False) -> None:
        self.is_given = is_given
        self.asks = not is_given and not is_dry_run and has_person()
        self._accepted: list[Effect] = []

    def refusals(self, effects: Sequence[Effect]) -> list[str]:
        """Return the lines that say why a script may not go on; none if it may."""
        losses = harmful(effects)
        is_refused = losses and not self.is_given and not self.asks
        return refusal_lines(losses) if is_refused else []

    def obtain(self, effects: Sequence[Effect], question: str, if_not: str) -> None:
        """Warn of the harmful effects that are new. Raises InvalidArgument with `if_not` if there is no consent."""
        if refusals := self.refusals(effects):
            raise InvalidArgument("\n".join([f"{if_not}:", *refusals]))
        new = [effect for effect in harmful(effects) if effect not in self._accepted]
        print_warnings(new, is_decided=not self.asks)
        if new and self.asks and not says_yes(question):
            raise InvalidArgument(if_not)
        self._accepted += new
