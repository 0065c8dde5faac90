"""A stack's history fits into a narrow terminal, and loses nothing."""

from shoal.cli.session import Column
from shoal.cli.stacks.history_table import history_lines

ROW = {
    "Number": 12,
    "CreatedAt": "2027-01-01 23:10:05 UTC",
    "Author": "ann@laptop",
    "Changes": "~web ~worker ~migrate +report",
    "Note": "",
    "Outcome": "undone",
    "Commit": "4f1c2d9+uncommitted",
    "Reason": "worker: exited with 1, on h2",
    "Effects": "web: new image.",
    "Obstacle": "",
}
COLUMNS = [Column(field, field.upper(), lambda row, field=field: row[field]) for field in ROW]


def test_nothing_is_cut_off_and_no_column_is_empty():
    for width, line_count in ((80, 5), (200, 2)):
        lines = history_lines(COLUMNS, [ROW], width)
        assert (len(lines), max(map(len, lines)) <= width, "NOTE" in lines[0]) == (line_count, True, False)
        assert all(str(value) in "\n".join(lines) for value in ROW.values())
