"""Words the list of losses, and adds those that only the manager's plan shows."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import click

from shoal.compose.plan import PlannedChange
from shoal.core.losses.by_hand import hand_loss
from shoal.core.losses.loss import ACCEPT_FLAG, Loss, Response
from shoal.core.settings.service import BACKUP_SKIP
from shoal.lib.safe_text import printable_line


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
    lines = [printable_line(f"production would lose {loss.text}") for loss in ordered]
    return [*lines, f"to accept {'these losses' if len(lines) > 1 else 'this loss'} once, add {ACCEPT_FLAG}"]


def print_losses(losses: Iterable[Loss]) -> None:
    """Print those of a deployment that goes ahead."""
    for loss in sorted(losses, key=lambda loss: loss.response):
        if loss.response is Response.MENTION:
            click.echo(printable_line(f"Removing {loss.what}"))
        else:
            # it is too late for the remedy of what has been accepted
            text = loss.text if loss.response is Response.WARN else loss.what
            click.echo(printable_line(f"warning: production loses {text}"), err=True)
