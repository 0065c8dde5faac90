"""The conformance tests of the previous release, as they were, against today's `shoald` and `shoal`.

Only those that have changed since are run: today's conformance tests have the others.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from shoal import __version__
from tests.conformance.replies.vectors import find_replies
from tests.suite.source_tree import git_paths
from tests.system.daemon import REPOSITORY
from tests.system.releases import PREVIOUS, extract
from tests.system.search_path import path_without

pytestmark = pytest.mark.root

# wrong results and former wordings that those tests expect: the file, what it says, and what is right
CORRECTIONS: tuple[tuple[str, str, str], ...] = ()


def changed_tests() -> set[str]:
    """Return the modules that have changed, and the folders whose fixtures or recorded answers have."""
    changed = git_paths(
        REPOSITORY, "diff", "--name-only", "--no-renames", "--diff-filter=a", PREVIOUS, "tests/conformance"
    )
    paths = [Path(name) for name in changed if not name.endswith(".md")]
    return {str(path if path.name.startswith("test_") else _folder_with_tests(path)) for path in paths}


def _folder_with_tests(path: Path) -> Path:
    return next(folder for folder in path.parents if any((REPOSITORY / folder).glob("test_*.py")))


def test_they_pass(tmp_path):
    extract(PREVIOUS, tmp_path)
    if not (changed := sorted(changed_tests())):
        pytest.skip("no conformance test has changed since the previous release")
    # The tests import their own release's modules, which are internal; the programs that they start are found in src.
    (tmp_path / "src").rename(tmp_path / "imported")
    with (tmp_path / "imported" / "shoal" / "__init__.py").open("a") as package:
        print(f"__version__ = {__version__!r}", file=package)
    for name in ("src", ".cache", ".venv"):
        (tmp_path / name).symlink_to(REPOSITORY / name)
    for name, wrong, right in CORRECTIONS:
        file = tmp_path / "tests" / "conformance" / name
        assert wrong in file.read_text()
        file.write_text(file.read_text().replace(wrong, right))
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    # two of them assume a machine without it
    environment["PATH"] = path_without("buildkitd", tmp_path)
    if (replies := find_replies()) is not None:
        environment["SHOAL_VECTORS"] = str(replies.parent)
    command = [sys.executable, "-m", "pytest", "-o", "pythonpath=. imported", "-m", "not search", *changed]
    assert subprocess.run(command, cwd=tmp_path, env=environment, check=False).returncode == 0
