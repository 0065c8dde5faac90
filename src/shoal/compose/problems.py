"""Collects the errors of a project, so that its author learns of all of them at once."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from shoal.errors import InvalidArgument

MAX_PROBLEMS = 100


class Problems:
    """Messages that each begin with a file and a line."""

    def __init__(self) -> None:
        self.messages: list[str] = []
        self._unknown_values: list[str] = []

    def add(self, message: str) -> None:
        """Add a message, unless it only follows from a value that is unknown. Raises InvalidArgument at the limit."""
        if message not in self.messages and not self.is_unknown(message):
            self.messages.append(message)
        if len(self.messages) >= MAX_PROBLEMS:
            raise InvalidArgument("\n".join([*self.messages[:MAX_PROBLEMS], "there may be more errors"]))

    def add_unknown_value(self, line: str, text: str) -> None:
        """Report that the value at `FILE:LINE` can't be evaluated. Nothing more is reported about that line."""
        self.add(f"{line}: {text}")
        self._unknown_values.append(f"{line}: ")

    def is_unknown(self, where: str) -> bool:
        """Whether a text begins with the line of a value that is unknown."""
        return where.startswith(tuple(self._unknown_values))

    @contextmanager
    def caught(self) -> Iterator[None]:
        """Catch and record an error raised in the block."""
        try:
            yield
        except InvalidArgument as error:
            self.add(error.message)

    def raise_any(self) -> None:
        """Raise InvalidArgument with all messages, if there are any."""
        if self.messages:
            raise InvalidArgument("\n".join(self.messages))
