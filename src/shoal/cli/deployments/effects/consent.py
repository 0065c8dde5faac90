"""Decides whether a command with harmful effects goes on: a person is asked, and a script is refused."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Sequence

import click

from shoal.cli.deployments.effects.report import Report
from shoal.cli.effects import accept_flags, is_warning, refusal_lines
from shoal.core.effects.harm import at_level, harmful, level_of
from shoal.core.effects.keys import ONLY_THESE, key_of
from shoal.errors import InvalidArgument
from shoal.lib.json_types import ReadOnlyJson
from shoal.model.stacks.effects import Effect, Level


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
        given: its flags, of which --accept and --accept-losses count.
        stack: whose name the summary leaves out.
        is_dry_run: nobody is asked, so the plan shows what a script would get.
    """

    def __init__(self, given: ReadOnlyJson, stack: str = "", *, is_dry_run: bool = False) -> None:
        self.report = Report(stack)
        self._accepts_all, self._keys = bool(given.get("accept_losses")), set(given.get("accept") or ())
        self._is_dry_run = is_dry_run
        self.asks = not self._accepts_all and not is_dry_run and has_person()

    def unaccepted(self, effects: Iterable[Effect]) -> list[Effect]:
        """Return the harm that neither a flag nor an answer has accepted."""
        return [] if self._accepts_all else [each for each in harmful(effects) if key_of(each) not in self._keys]

    def accept(self, effects: Iterable[Effect]) -> None:
        """Note that a person has said yes."""
        self._keys.update(map(key_of, effects))

    def refusals(self, effects: Sequence[Effect]) -> list[str]:
        """Return the lines that say why the command may not go on; none if it may."""
        return refusal_lines([*at_level(Level.REFUSAL, effects), *(() if self.asks else self.unaccepted(effects))])

    def show_refused(self, effects: Sequence[Effect]) -> None:
        """Show what a refusal leaves out. Only a plan says what would change."""
        rest = (effect for effect in effects if level_of(effect) in (Level.LINE, Level.ADVICE))
        self.report.show(effect for effect in rest if self._is_dry_run or is_warning(effect))

    def obtain(self, effects: Sequence[Effect], question: str, if_not: str) -> None:
        """Show the effects. Raises InvalidArgument with `if_not` if there is an obstacle, or no consent."""
        if refusals := self.refusals(effects):
            self.show_refused(effects)
            raise InvalidArgument("\n".join([f"{if_not}:", *refusals]))
        undecided = self.unaccepted(effects)
        self.report.show(effects, is_decided=not undecided and not self._is_dry_run)
        if undecided and not says_yes(question):
            raise InvalidArgument(if_not)
        self.accept(undecided)
        if self._is_dry_run and self._accepts_all and (harms := harmful(effects)):
            click.echo(f"{ONLY_THESE}{accept_flags(harms)}", err=True)
