"""A remedy: the steps that end a finding or a wait, with the one that keeps the most data first."""

from __future__ import annotations

from collections.abc import Iterable
from enum import IntEnum
from typing import NamedTuple


class Loss(IntEnum):
    """What a step gives up of a service's data."""

    NOTHING = 0
    SINCE_BACKUP = 1
    EVERYTHING = 2


class RemedyStep(NamedTuple):
    """What a person does or reads, and the command that the text leads up to."""

    text: str
    command: str = ""
    loss: Loss = Loss.NOTHING


def as_prose(steps: Iterable[RemedyStep]) -> str:
    """Return a remedy in one line, as programs read it."""
    return "; ".join(map(_clause, steps))


def _clause(step: RemedyStep) -> str:
    is_bare = not step.command or step.text.endswith(":")
    return f"{step.text} {step.command if is_bare else f'`{step.command}`'}".strip()


def single_step(remedy: str) -> tuple[RemedyStep, ...]:
    """Return the steps of a remedy that is one piece of advice, without a command to paste."""
    return (RemedyStep(remedy),) if remedy else ()
