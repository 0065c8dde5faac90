"""The gate's report hides neither a failure nor a test that hasn't run."""

from tests.suite.gate.report import Outcome, read_outcomes, report

TESTS = """
import pytest

@pytest.fixture
def leaking():
    yield
    raise OSError

def test_good(): pass
def test_bad_end(leaking): pass
def test_skipped(): pytest.skip("this kernel has no ipvlan")
"""


def report_of(outcomes, faults=()):
    return report("abc", 61.2, {"some": outcomes, "others": []}, ["the searches"], faults).splitlines()


def test_failures_and_skips_of_a_real_run_are_named(tmp_path, run_pytest):
    (tmp_path / "test_some.py").write_text(TESTS)
    run_pytest("tiers", f"--junitxml={tmp_path}/outcomes")
    lines = report_of(read_outcomes(tmp_path / "outcomes"))
    assert lines[0] == "gate: failed: abc, in 61 minutes"
    assert lines[2].split()[:4] == ["some", "1", "1", "1"]
    assert {"not run: 1 skipped: this kernel has no ipvlan", "not run: the searches"} <= set(lines)
    assert lines[-1] == "failed: test_some::test_bad_end"


def test_a_part_without_tests_has_not_run():
    lines = report_of([Outcome("test_it", "passed", seconds=90)])
    assert lines[0].startswith("gate: good")
    assert lines[2].split() == ["some", "1", "0", "0", "1.5"]
    assert "not run: others" in lines
    assert "not run: some" not in lines


def test_a_fault_outside_the_tests_fails_the_gate():
    assert report_of([], ["files have changed"])[0].startswith("gate: failed")
