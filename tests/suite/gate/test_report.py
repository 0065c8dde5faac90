"""The gate's report hides neither a failure nor a test that hasn't run."""

from tests.suite.gate.outcomes import Outcome, read_outcomes
from tests.suite.gate.report import part_of, report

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
    parts = {}
    for outcome in outcomes:
        parts.setdefault(part_of(outcome), []).append(outcome)
    return report("abc", 61.2, parts, ["the searches"], faults).splitlines()


def test_failures_and_skips_of_a_real_run_are_named(tmp_path, run_pytest):
    (tmp_path / "test_some.py").write_text(TESTS)
    run_pytest("gate.outcomes", f"--outcomes={tmp_path}/outcomes")
    lines = report_of(read_outcomes(tmp_path / "outcomes"))
    assert lines[0] == "gate: failed: abc, in 61 minutes"
    assert lines[2].split()[:6] == ["CI", "without", "daemons", "1", "1", "1"]
    assert {"not run: 1 skipped: this kernel has no ipvlan", "not run: the searches"} <= set(lines)
    assert lines[-1] == "failed: test_some.py::test_bad_end"


def test_a_part_without_tests_has_not_run():
    lines = report_of([Outcome("tests/system/chaos/test_drill.py::test_it", "gate", "passed", seconds=90)])
    assert lines[0].startswith("gate: good")
    assert lines[2].split() == ["the", "drill", "1", "0", "0", "1.5"]
    assert "not run: virtual machine" in lines
    assert "not run: the drill" not in lines


def test_a_fault_outside_the_tests_fails_the_gate():
    assert report_of([], ["files have changed"])[0].startswith("gate: failed")
