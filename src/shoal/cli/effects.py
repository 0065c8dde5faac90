"""The one function that prints effects, and the lines of a refusal."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence

import click

from shoal.cli.screen import say, terminal_width
from shoal.core.effects.harm import harmful, level_of
from shoal.core.effects.keys import ACCEPT_FLAG, key_of
from shoal.core.effects.wording import sentence_of, summary_lines
from shoal.lib.safe_text import printable_line
from shoal.model.stacks.effects import Effect, Kind, Level

# a plan puts a mark before each refusal
_MARGIN_COLUMNS = 3


def print_effects(effects: Iterable[Effect], stack: str = "", *, is_decided: bool = True) -> None:
    """Print a summary of what changes, and to stderr a warning for each caution, advice and harm."""
    effects = list(dict.fromkeys(effects))
    for line in summary_lines(stack, filter(_is_in_summary, effects)):
        say(line)
    opening = "production loses" if is_decided else "production would lose"
    for entry in dict.fromkeys(_entries(list(filter(is_warning, effects)), "warning: ", opening)):
        click.echo(entry, err=True)


def is_warning(effect: Effect) -> bool:
    return effect.kind == Kind.CAUTION or level_of(effect) != Level.LINE


def _is_in_summary(effect: Effect) -> bool:
    """The loss of a service also has a few words that fit into its line."""
    return not is_warning(effect) or bool(effect.service and effect.loss)


def refusal_lines(effects: Sequence[Effect]) -> list[str]:
    """Return obstacles and harmful effects, and then the flags that accept the latter."""
    # each obstacle needs its own edit, so it keeps its own line
    lines = list(dict.fromkeys(_entry(sentence_of(each, "production would lose"), each.remedy) for each in effects))
    harms = harmful(effects)
    return [*lines, f"to accept this, add {accept_flags(harms)}"] if harms else lines


def accept_flags(harms: Iterable[Effect]) -> str:
    return " ".join(f"{ACCEPT_FLAG} {key}" for key in dict.fromkeys(map(key_of, harms)))


def _entries(effects: Sequence[Effect], prefix: str, opening: str) -> Iterator[str]:
    """Those that say the same about different settings or objects share an entry."""
    alike: dict[tuple[str, str, str], list[Effect]] = {}
    for effect in effects:
        alike.setdefault((effect.text, effect.loss, effect.remedy), []).append(effect)
    for first, *others in alike.values():
        subjects = dict.fromkeys(filter(None, (each.name or each.place.path or each.place.text for each in others)))
        also = f" (also {', '.join(subjects)})" if subjects else ""
        yield _entry(f"{prefix}{sentence_of(first, opening)}{also}", first.remedy)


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
