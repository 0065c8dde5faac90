"""The conformance tests of the previous release, as they were, against today's `shoald` and `shoal`."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys

import pytest

from shoal import __version__
from tests.conformance.replies.vectors import find_replies
from tests.system.daemon import REPOSITORY
from tests.system.releases import PREVIOUS, extract

pytestmark = [pytest.mark.root, pytest.mark.long]

# wrong results that those tests expect: the file, what it says, and what is right
CORRECTIONS = (("test_shoal_reach.py", '"-l ann -p 2222', '"-oConnectTimeout=10 -l ann -p 2222'),)
# where Shoal's answers differ from Docker's on purpose
FROM_TODAY = ("differential/shoal.txt", "differential/test_transcript.py")


def test_they_pass(tmp_path):
    extract(PREVIOUS, tmp_path)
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
    for name in FROM_TODAY:
        shutil.copy(REPOSITORY / "tests" / "conformance" / name, tmp_path / "tests" / "conformance" / name)
    # the earlier stand-in lacks an option of the real BuildKit that Shoal now uses
    shutil.copy(REPOSITORY / "tests" / "doubles" / "buildkit.py", tmp_path / "tests" / "doubles")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    if (replies := find_replies()) is not None:
        environment["SHOAL_VECTORS"] = str(replies.parent)
    command = [sys.executable, "-m", "pytest", "-o", "pythonpath=. imported", "-m", "not long", "tests/conformance"]
    assert subprocess.run(command, cwd=tmp_path, env=environment, check=False).returncode == 0
