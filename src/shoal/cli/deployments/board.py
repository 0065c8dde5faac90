"""Shows one line for each part of a deployment: in place on a terminal, and elsewhere each new text once."""

from __future__ import annotations

import io
import shutil
import sys
import time
from collections.abc import Iterable
from typing import NamedTuple

import click

from shoal.cli.screen import GREEN, RED, YELLOW, overwriting, paint, redraws, terminal_width, wrapped_at_words
from shoal.language.texts import fit_to_width
from shoal.lib.safe_text import printable_line

DONE, FAILED, NOTED, WORKING = "✓", "✗", "!", " "
_COLOURS = {DONE: GREEN, FAILED: RED, NOTED: YELLOW, WORKING: ""}
TEXT_COLUMNS, SECONDS_COLUMNS = 32, 7


class Row(NamedTuple):
    name: str
    text: str
    mark: str = WORKING


class Board:
    def __init__(self, names: Iterable[str], *, quiet: bool) -> None:
        self._stream, self._quiet = sys.stdout, quiet
        self._width = terminal_width() if redraws() else None
        self._name_width = max(map(len, names), default=0)
        self._began_at = time.monotonic()
        # when each row first appeared, in seconds since the beginning
        self._seen: dict[Row, int] = {}
        self._drawn: list[str] = []

    @property
    def is_live(self) -> bool:
        return self._width is not None

    def show(self, rows: list[Row]) -> None:
        """Show the present rows. A log has no marks, so it gets no line for a row of which only the mark changes."""
        said = {(row.name, row.text) for row in self._seen}
        new = [row for row in rows if row not in self._seen]
        self._seen |= dict.fromkeys(new, self._seconds())
        if self._quiet:
            return
        if self._width is None:
            for row in new:
                if (row.name, row.text) not in said:
                    click.echo(f"  {row.name:{self._name_width}}  {printable_line(row.text)}", self._stream)
            return
        # what has scrolled away can't be overwritten
        height = max(shutil.get_terminal_size().lines - 2, 1)
        if len(rows) > height:
            unfinished_first = sorted(rows, key=lambda row: row.mark == DONE)
            rows = unfinished_first[:height]
        self._draw([self._line(row, fit_to_width(printable_line(row.text), self._text_width)) for row in rows])

    def close(self, rows: list[Row]) -> None:
        """Show the rows for the last time, with all their text."""
        self.show(rows)
        if self._width is None or self._quiet:
            return
        lines = []
        for row in rows:
            first, *rest = wrapped_at_words(printable_line(row.text), self._text_width)
            lines.append(self._line(row, first))
            indent = " " * (self._name_width + 4)
            lines += [indent + text for text in rest]
        self._draw(lines)
        self._drawn = []

    @property
    def _text_width(self) -> int:
        return max((self._width or 0) - self._name_width - SECONDS_COLUMNS - 5, 10)

    def _seconds(self) -> int:
        return round(time.monotonic() - self._began_at)

    def _line(self, row: Row, text: str) -> str:
        # a row's clock stops once it has an outcome
        elapsed = self._seconds() if row.mark == WORKING else self._seen[row]
        seconds = f"{elapsed} s"
        mark = paint(row.mark, _COLOURS[row.mark], self._stream)
        text = text.ljust(min(TEXT_COLUMNS, self._text_width))
        return f"{mark} {row.name:{self._name_width}}  {text}{seconds:>{SECONDS_COLUMNS}}"

    def _draw(self, lines: list[str]) -> None:
        if lines != self._drawn:
            text = "\r" + overwriting(len(self._drawn), lines)
            click.echo(text.encode(self._stream.encoding, "replace"), self._stream, nl=False)
            self._drawn = lines


class LastLine(io.StringIO):
    """Keeps the output of a step, and shows its last line as that step's row."""

    def __init__(self, board: Board, name: str) -> None:
        super().__init__()
        self._board, self._name = board, name

    def write(self, text: str) -> int:
        count = super().write(text)
        if lines := text.strip().splitlines():
            self._board.show([Row(self._name, lines[-1].strip())])
        return count
