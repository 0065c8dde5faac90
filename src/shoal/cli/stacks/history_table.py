"""Lays out a stack's history for a terminal, without cutting anything off. Pure.

What doesn't fit into the columns stands below its row:

    NUMBER  CREATED                  AUTHOR      OUTCOME  COMMIT
    2       2027-01-01 23:10:05 UTC  ann@laptop  undone   4f1c2d9
      ~web ~worker
      web: exited with 1, on h2
"""

from __future__ import annotations

from collections.abc import Sequence

from shoal.cli.services.findings import wrapped
from shoal.cli.session import Column
from shoal.language.tables import table_text
from shoal.lib.json_types import Json
from shoal.lib.safe_text import printable_line

# in the order in which they leave the table
_MOVABLE = ("Obstacle", "Effects", "Reason", "Changes", "Note", "Author")
_NARROWEST_GAP = 2


def history_lines(columns: Sequence[Column], rows: Sequence[Json], width: int) -> list[str]:
    cells = {column.field: [printable_line(str(column.value(row))) for row in rows] for column in columns}
    shown = [column for column in columns if any(cells[column.field]) or not rows]
    below = []
    for field in _MOVABLE:
        widths = [max(map(len, (column.head, *cells[column.field]))) for column in shown]
        if sum(widths) + _NARROWEST_GAP * len(widths) > width:
            shown = [column for column in shown if column.field != field]
            below.append(field)
    heads = [column.head for column in shown]
    cells_by_column = [cells[column.field] for column in shown]
    table = [heads, *zip(*cells_by_column, strict=True)]
    head, *lines = table_text(table, width).splitlines()
    laid_out = [head]
    for index, line in enumerate(lines):
        laid_out.append(line)
        for field in reversed(below):
            laid_out += wrapped(cells[field][index], width, "  ")
    return laid_out
