"""The page of limits gives the values that the code has."""

from __future__ import annotations

import importlib
import re
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs/internals/limits.md"
ROW = re.compile(r"\| ([\d,]+) ?(Ki|Mi|)B? \| `([\w/]+)\.py`: `(\w+)` \|$")
FACTORS = {"": 1, "Ki": 1 << 10, "Mi": 1 << 20}


def test_each_row_has_the_value_of_its_constant() -> None:
    limits = PAGE.read_text()
    rows = [line for line in limits.splitlines() if line.startswith("| ") and not line.startswith("| what")]
    assert rows
    for row in rows:
        match = ROW.search(row)
        assert match, row
        number, unit, path, name = match.groups()
        module = importlib.import_module(f"shoal.{path.replace('/', '.')}")
        assert getattr(module, name) == int(number.replace(",", "")) * FACTORS[unit], row
