"""Words the list of losses, and adds those that only the manager's plan shows."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Iterator

import click

from shoal.cli.screen import terminal_width
from shoal.compose.plan import PlannedChange
from shoal.core.losses.by_hand import hand_loss
from shoal.core.losses.loss import ACCEPT_FLAG, Loss, Response
from shoal.core.settings.service import BACKUP_SKIP
from shoal.lib.safe_text import printable_line

# a plan puts a mark before each loss
_MARGIN_COLUMNS = 3


def planned_losses(changes: Iterable[PlannedChange]) -> Iterator[Loss]:
    for change in changes:
        for target in change.emptied_targets:
            remedy = (
                "to keep them, mount a named volume there and deploy: a warning then says how to copy them. "
                f"If you never need them, list {target} in the label {BACKUP_SKIP.label} under deploy.labels"
            )
            yield Loss(Response.REFUSE, f"the files at {target} of {change.name}, in an anonymous volume", remedy)
        if change.by_hand is not None and change.by_hand.lost:
            yield hand_loss(change.name, change.by_hand)


def is_refused(losses: Iterable[Loss]) -> bool:
    return any(loss.response is Response.REFUSE for loss in losses)


def refusal_lines(losses: Iterable[Loss]) -> list[str]:
    """Return all losses, since the flag accepts them all."""
    ordered = sorted(losses, key=lambda loss: loss.response)
    lines = [_entry("production would lose", loss) for loss in ordered]
    what = "these losses" if len(lines) > 1 else "this loss"
    return [*lines, f"to accept {what} once, add {ACCEPT_FLAG}"]


def print_losses(losses: Iterable[Loss]) -> None:
    """Print those of a deployment that goes ahead."""
    for loss in sorted(losses, key=lambda loss: loss.response):
        if loss.response is Response.MENTION:
            click.echo(_entry("Removing", loss))
        elif loss.response is Response.WARN:
            click.echo(_entry("warning: production loses", loss), err=True)
        else:
            # it is too late for the remedy of what has been accepted
            click.echo(_entry("warning: production loses", loss._replace(remedy="")), err=True)


def _entry(opening: str, loss: Loss) -> str:
    """Return one line for a log, and on a terminal a paragraph with the remedy below it."""
    width = terminal_width()
    if width is None:
        return printable_line(f"{opening} {loss.text}")
    lines = _wrapped(f"{opening} {loss.what}", width, "") + _wrapped(loss.remedy, width, "  -> ")
    return "\n".join(lines)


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
