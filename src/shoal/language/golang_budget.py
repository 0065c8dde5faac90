"""Bounds the work of templates: steps bound their time, characters their memory."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from shoal.language.golang_functions import LimitExceeded

MAX_STEPS = 200_000
MAX_HANDLED_CHARACTERS = 32 << 20
# visiting an element of a list or map takes about as long as copying many characters
_CHARACTERS_PER_ELEMENT = 64


class Budget:
    """What templates may still use. Those of one container share a budget, since it can have any number of them."""

    def __init__(self, max_steps: int = MAX_STEPS, max_characters: int = MAX_HANDLED_CHARACTERS) -> None:
        self._max_steps = max_steps
        self._max_characters = max_characters
        self._steps = 0
        self._characters = 0

    def spend(self, steps: int = 0, characters: int = 0) -> None:
        """Count work before it is done. Raises LimitExceeded."""
        self._steps += steps
        self._characters += characters
        if self._steps > self._max_steps:
            raise LimitExceeded(
                f"templates may take at most {self._max_steps} steps; use fewer actions and nested loops"
            )
        if self._characters > self._max_characters:
            raise LimitExceeded(
                f"templates may handle at most {self._max_characters} characters; use shorter values or fewer loops"
            )

    def spend_on(self, values: Iterable[Any]) -> None:
        """Count the work of reading values completely. Raises LimitExceeded."""
        pending = list(values)
        while pending:
            value = pending.pop()
            if isinstance(value, str):
                self.spend(characters=len(value))
            elif isinstance(value, Mapping | list | tuple):
                self.spend(characters=len(value) * _CHARACTERS_PER_ELEMENT)
                pending += (*value, *value.values()) if isinstance(value, Mapping) else value
