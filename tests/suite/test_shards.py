"""Shards have each test once, and a test that needs another is found."""

import re

import pytest

NEIGHBOURS = """
import pytest

@pytest.fixture(scope="module")
def lab(): return []

def test_first(lab): lab.append("web")
def test_second(lab): assert lab
"""


def test_shards_have_each_module_once(tmp_path, run_pytest):
    for name in "abc":
        (tmp_path / f"test_{name}.py").write_text(NEIGHBOURS)
    passed = [re.findall(r"PASSED test_(\w)", run_pytest("shards", "-rp", f"--shard={each}/2")) for each in (1, 2)]
    assert passed == [list("aacc"), list("bb")]
    assert "write 2/4" in run_pytest("shards", "--shard=3/2")


@pytest.mark.parametrize("flag", ["--alone", "--reverse"])
def test_a_test_that_needs_its_neighbour_is_found(tmp_path, run_pytest, flag):
    (tmp_path / "test_some.py").write_text(NEIGHBOURS)
    assert "1 failed, 1 passed" in run_pytest("shards", flag)
