"""Shards have each test once, and durations are recorded."""

import re

import pytest

from tests.suite.durations import latest
from tests.suite.order import for_processes, split

NEIGHBOURS = """
import pytest

@pytest.fixture(scope="module")
def lab(): return []

def test_first(lab): lab.append("web")
def test_second(lab): assert lab
"""


def test_shards_take_about_equally_long():
    assert split({"a": 2, "b": 9, "c": 4, "d": 3}, 2) == [["b"], ["c", "d", "a"]]


@pytest.mark.parametrize(("count", "order"), [(0, "abcdef"), (2, "abfecd"), (4, "abcdfe"), (9, "abcdef")])
def test_the_slowest_work_does_not_queue_behind_the_very_slowest(count, order):
    assert for_processes(list("abcdef"), count) == list(order)


def test_shards_have_each_module_once(tmp_path, run_pytest):
    for name in "abc":
        (tmp_path / f"test_{name}.py").write_text(NEIGHBOURS)
    passed = [re.findall(r"PASSED test_(\w)", run_pytest("order", "-rp", f"--shard={each}/2")) for each in (1, 2)]
    assert passed == [list("aacc"), list("bb")]
    assert "write 2/4" in run_pytest("order", "--shard=3/2")


@pytest.mark.parametrize("flag", ["--alone", "--reverse"])
def test_a_test_that_needs_its_neighbour_is_found(tmp_path, run_pytest, flag):
    (tmp_path / "test_some.py").write_text(NEIGHBOURS)
    assert "1 failed, 1 passed" in run_pytest("order", flag)


def test_the_cpu_time_of_a_module_includes_its_programs(tmp_path, run_pytest):
    burn = "import time\nwhile time.process_time() < 0.2: pass"
    program = f"import subprocess, sys\ndef test_it(): subprocess.run([sys.executable, '-c', {burn!r}])"
    (tmp_path / "test_some.py").write_text(program)
    for _ in range(2):
        run_pytest("durations", "--record-durations")
    recorded = latest(tmp_path)["rest", "test_some.py"]
    assert (recorded.tests, recorded.cpu_seconds > 0.15) == (1, True)
