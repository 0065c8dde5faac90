"""A run with `--results` continues where an earlier one has stopped."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[2]
HEAD = """
import os, pytest

@pytest.fixture
def lab():
    yield
    assert not os.path.exists("fault")

@pytest.mark.parametrize("name", ["a b"])
def test_first(name): ...
"""
MODULES = {
    "good": "",
    "call": "def test_it(): assert not os.path.exists('fault')",
    "teardown": "def test_it(lab): ...",
    "skip": "def test_it(): os.path.exists('fault') and pytest.skip('no etcd')",
}


@pytest.mark.parametrize("flags", [(), ("-p", "xdist", "-n", "2")])
def test_only_modules_that_have_passed_are_left_out(tmp_path, flags):
    def run():
        return subprocess.run(
            [sys.executable, "-m", "pytest", "-p", "tests.suite.results", "--results=parts/long.txt", *flags],
            cwd=tmp_path,
            env=os.environ | {"PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            capture_output=True,
            text=True,
            check=False,
        )

    for name, text in MODULES.items():
        (tmp_path / f"test_{name}.py").write_text(HEAD + text)
    (tmp_path / "fault").touch()
    assert "1 failed, 5 passed, 1 skipped, 1 error" in run().stdout
    assert (tmp_path / "parts/long.failures").read_text().count("::test_it\n") == 2
    (tmp_path / "fault").unlink()
    assert " 6 passed" in run().stdout
    last = run()
    assert (last.returncode, "7 tests have passed in earlier parts" in last.stdout) == (0, True)
    assert " passed in" not in last.stdout.splitlines()[-1]
