"""Docker's tables, narrowed to fit a terminal. Pure."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from shoal.language.texts import fit_to_width, width_of

MIN_COLUMN = 10
COLUMN_GAP = 3
# for tables that are too wide for Docker's layout
NARROW_GAP = 2
NARROWEST_COLUMN = 4
# narrowed first: long, and rarely read to the end
_LONG = frozenset(
    {
        "COMMAND", "COMMENT", "CREATED BY", "ERROR", "IMAGE", "LABELS", "MOUNTPOINT", "MOUNTS", "NAMES", "NETWORKS",
        "PORTS", "REPOSITORY", "TAG",
    }
)  # fmt: skip
# narrowed last: needed as arguments of other commands
_KEPT = frozenset({"CONTAINER ID", "HOSTNAME", "ID", "IMAGE ID", "NAME", "NETWORK ID", "NODE ID", "VOLUME NAME"})

Paint = Callable[[int, str], str]


def table_text(rows: Sequence[Sequence[str]], width: int | None = None, paint: Paint | None = None) -> str:
    """Format rows like Docker: columns at least 10 wide with a gap of 3, without padding after the last one.

    Args:
        rows: starting with the headings.
        width: of the terminal in characters; wider tables get smaller gaps and truncated cells. None for no limit.
        paint: colours the cell of a column, without changing its width.
    """
    if not rows:
        return ""
    gap, minimum = COLUMN_GAP, MIN_COLUMN
    if width is not None and _line_width(_widths(rows), gap, minimum) > width:
        rows, gap, minimum = fit_rows(rows, width), NARROW_GAP, 0
    widths = [max(minimum, gap + each) for each in _widths(rows)]
    lines = []
    for number, row in enumerate(rows):
        cells = [
            (paint(column, cell) if paint is not None and number else cell) + " " * (widths[column] - width_of(cell))
            for column, cell in enumerate(row)
        ]
        lines.append("".join(cells[:-1]) + cells[-1].removesuffix(" " * (widths[-1] - width_of(row[-1]))))
    return "\n".join(lines) + "\n"


def _widths(rows: Sequence[Sequence[str]]) -> list[int]:
    return [max(width_of(row[column]) for row in rows) for column in range(len(rows[0]))]


def _line_width(widths: Sequence[int], gap: int, minimum: int) -> int:
    return sum(max(minimum, gap + each) for each in widths[:-1]) + widths[-1]


def fit_rows(rows: Sequence[Sequence[str]], width: int) -> list[list[str]]:
    """Truncate cells until lines with narrow gaps fit into `width`, or all columns have their minimum width.

    Long texts are narrowed first, then columns that are neither ids nor names, then headings wider than their
    cells, and ids and names last. Within a group, the widest column is narrowed.
    """
    widths = _widths(rows)
    excess = _line_width(widths, NARROW_GAP, 0) - width
    for minimums in _narrowing_order(rows):
        while excess > 0:
            wider = [column for column in minimums if widths[column] > minimums[column]]
            if not wider:
                break
            widths[max(wider, key=widths.__getitem__)] -= 1
            excess -= 1
    return [[fit_to_width(cell, most) for cell, most in zip(row, widths, strict=True)] for row in rows]


def _narrowing_order(rows: Sequence[Sequence[str]]) -> list[dict[int, int]]:
    """Return the groups of columns in the order of narrowing, with the minimum width of each column."""
    heads = dict(enumerate(rows[0]))
    under = _widths(rows[1:]) if len(rows) > 1 else [0] * len(heads)
    whole_heads = {column: max(NARROWEST_COLUMN, len(head)) for column, head in heads.items()}
    whole_cells = {column: max(NARROWEST_COLUMN, under[column]) for column in heads}
    long = {column for column, head in heads.items() if head in _LONG}
    kept = {column for column, head in heads.items() if head in _KEPT}
    others = heads.keys() - long - kept
    return [
        {column: whole_heads[column] for column in long},
        {column: whole_heads[column] for column in others},
        {column: whole_cells[column] for column in long | others},
        {column: whole_heads[column] for column in kept},
        dict.fromkeys(heads, NARROWEST_COLUMN),
    ]
