"""Skips that CI doesn't expect are failures there."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[2]
TESTS = """
import pytest

@pytest.fixture
def machine():
    pytest.skip("a machine does not boot")

def test_in_a_fixture(machine): ...

@pytest.mark.skipif(True, reason="no etcd")
def test_by_a_mark(): ...

def test_expected():
    pytest.skip("this kernel has no ipvlan")

@pytest.mark.xfail
def test_known_to_fail():
    assert False
"""


@pytest.mark.parametrize(
    ("ci", "summary"), [("true", "1 skipped, 1 xfailed, 3 errors"), ("", "4 skipped, 1 xfailed in")]
)
def test_only_ci_fails_unexpected_skips(tmp_path, ci, summary):
    (tmp_path / "test_some.py").write_text(TESTS)
    (tmp_path / "test_whole_file.py").write_text("import pytest\npytest.importorskip('no_such_module')\n")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "tests.suite.skips", "--continue-on-collection-errors"],
        cwd=tmp_path,
        env=os.environ | {"CI": ci, "PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert summary in done.stdout
