"""Says which test modules depend on pages: those that name one in a string, or import a module of tests that does."""

from __future__ import annotations

import re
from functools import cache
from pathlib import Path

NAMES_A_PAGE = re.compile(r"""\.md['"]""")
IMPORT = re.compile(r"^\s*(?:from (tests[\w.]*) import (\([^)]*\)|.*)|import (tests[\w.]*))", re.MULTILINE)
# the plugins name pages without reading them
PLUGINS = "tests/suite"


@cache
def reads_pages(root: Path, module: str) -> bool:
    """`module`: its path below `root`."""
    if Path(module).parent == Path("tests"):
        return True  # these read the whole repository
    seen = {root / module, *(root / folder / "conftest.py" for folder in Path(module).parents)}
    remaining = list(seen)
    while remaining:
        path = remaining.pop()
        if not path.is_file() or path.is_relative_to(root / PLUGINS):
            continue
        text = path.read_text()
        if NAMES_A_PAGE.search(text):
            return True
        imported = _imported_files(root, text) - seen
        seen |= imported
        remaining += imported
    return False


def _imported_files(root: Path, text: str) -> set[Path]:
    """Return the files that the imports of a module may mean."""
    modules = set()
    for package, names, whole in IMPORT.findall(text):
        modules |= {whole or package, *(f"{package}.{name}" for name in re.findall(r"\w+", names))}
    stems = [root / module.replace(".", "/") for module in modules]
    return {path for stem in stems for path in (stem.with_suffix(".py"), stem / "__init__.py")}
