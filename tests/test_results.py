"""A run with `--results` continues where an earlier one has stopped."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[1]
TESTS = """
import os, pytest

@pytest.fixture
def lab():
    yield
    assert not os.path.exists("fault")

@pytest.mark.parametrize("name", ["a b"])
def test_good(name): ...

def test_call():
    assert not os.path.exists("fault")

def test_teardown(lab): ...

def test_skip():
    if os.path.exists("fault"):
        pytest.skip("no etcd")
"""


@pytest.mark.parametrize("flags", [(), ("-p", "xdist", "-n", "2")])
def test_only_what_has_passed_is_left_out(tmp_path, flags):
    def run():
        return subprocess.run(
            [sys.executable, "-m", "pytest", "-p", "tests.results", "--results=parts/long.txt", *flags],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            capture_output=True,
            text=True,
            check=False,
        )

    (tmp_path / "test_some.py").write_text(TESTS)
    (tmp_path / "fault").touch()
    assert "1 failed, 2 passed, 1 skipped, 1 error" in run().stdout
    (tmp_path / "fault").unlink()
    assert " 3 passed" in run().stdout
    last = run()
    assert (last.returncode, "4 tests have passed in earlier parts" in last.stdout) == (0, True)
    assert len((tmp_path / "parts/long.txt").read_text().splitlines()) == 4
