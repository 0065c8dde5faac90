"""Skips that CI doesn't expect are failures there."""

from __future__ import annotations

import pytest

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
def test_only_ci_fails_unexpected_skips(tmp_path, run_pytest, ci, summary):
    (tmp_path / "test_some.py").write_text(TESTS)
    (tmp_path / "test_whole_file.py").write_text("import pytest\npytest.importorskip('no_such_module')\n")
    assert summary in run_pytest("skips", "--continue-on-collection-errors", CI=ci)
