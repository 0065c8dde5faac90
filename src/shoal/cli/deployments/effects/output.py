"""Prints effects: a few lines for all, and a warning or a refusal for the harmful ones."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence

import click

from shoal.cli.deployments.board import say
from shoal.cli.screen import terminal_width
from shoal.core.effects.harm import is_harmful
from shoal.core.effects.wording import loss_text, summary_lines
from shoal.lib.safe_text import printable_line
from shoal.model.stacks.effects import Effect

ACCEPT_FLAG = "--accept-losses"
# a plan puts a mark before each loss
_MARGIN_COLUMNS = 3


def print_summary(stack: str, effects: Iterable[Effect]) -> None:
    """A harmful effect of the whole stack has its warning instead of a line."""
    for line in summary_lines(stack, (effect for effect in effects if effect.service or not is_harmful(effect))):
        say(line)


def print_warnings(effects: Iterable[Effect], *, is_decided: bool = True) -> None:
    opening = "production loses" if is_decided else "production would lose"
    for entry in dict.fromkeys(_entry(f"warning: {loss_text(effect, opening)}", effect.remedy) for effect in effects):
        click.echo(entry, err=True)


def refusal_lines(effects: Sequence[Effect]) -> list[str]:
    """Return all harmful effects, since the flag accepts them all."""
    lines = list(dict.fromkeys(_entry(loss_text(effect, "production would lose"), effect.remedy) for effect in effects))
    what = "these losses" if len(lines) > 1 else "this loss"
    return [*lines, f"to accept {what} once, add {ACCEPT_FLAG}"]


def _entry(text: str, remedy: str) -> str:
    """Return one line for a log, and on a terminal a paragraph with the remedy below it."""
    width = terminal_width()
    if width is None:
        return printable_line(f"{text}; {remedy}" if remedy else text)
    return "\n".join(_wrapped(text, width, "") + _wrapped(remedy, width, "  -> "))


def _wrapped(text: str, width: int, prefix: str) -> list[str]:
    """A command stays on one line, so that it can be copied."""
    glued = re.sub("`[^`]*`", lambda command: command[0].replace(" ", "\0"), printable_line(text))
    lines = textwrap.wrap(
        glued,
        max(width - _MARGIN_COLUMNS, 1),
        initial_indent=prefix,
        subsequent_indent=" " * max(len(prefix), 2),
        break_long_words=False,
        break_on_hyphens=False,
    )
    return [line.replace("\0", " ") for line in lines]
