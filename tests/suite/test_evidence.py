"""A failure explains itself, and a daemon's error is a failure."""

import re

import pytest

from tests.suite.node_logs import NodeLogs
from tests.waiting import wait_for

TESTS = """
import contextlib, pathlib, shutil, pytest
from tests.suite.evidence import watched

@contextlib.contextmanager
def running(name):
    (node := pathlib.Path(name, "m1")).joinpath("run/gateway/1").mkdir(parents=True)
    (node / "run/gateway/1/haproxy.log").write_text("of the proxy")
    try:
        with watched(node.parent), (node / "shoald.log").open("w", buffering=1) as log:
            log.write("the first line\\n" + "more\\n" * 99)
            yield lambda text: print("time=1 level=error event=" + text, file=log)
    finally:
        shutil.rmtree(name)

@pytest.fixture(scope="module")
def complain():
    with running("shared") as complain:
        yield complain
        complain("at-the-end")

def test_own_lab():
    with running("own"):
        assert False

def test_error(complain): complain("odd")
def test_innocent(complain): ...

@pytest.mark.logs_errors("full")
def test_other_error(complain): complain("odd")

@pytest.mark.logs_errors("full")
def test_expected(complain): complain("full")
"""


def test_failures_keep_all_logs_and_errors_fail_the_test_that_caused_them(tmp_path, run_pytest):
    (tmp_path / "test_some.py").write_text(TESTS)
    said = run_pytest("evidence")
    assert re.findall(r"(?m)^(\w+) test_some.py::test_(\w+)", said) == [
        *(("FAILED", name) for name in ("own_lab", "error", "other_error")),
        ("ERROR", "expected"),
    ]
    kept = list(tmp_path.glob(".cache/test-failures/*/*/m1"))
    assert len(kept) == 4
    for node in kept:
        assert f"All logs are in {node.parents[1]}" in said
        assert (node / "shoald.log").read_text().startswith("the first line\n")
        assert (node / "run/gateway/1/haproxy.log").read_text() == "of the proxy"


@pytest.mark.parametrize(
    ("line", "is_error"),
    [
        ("time=1 level=critical event=x", True),
        ("level=ERROR event=Task exception was never retrieved", True),
        ('{"event": "x", "level": "error"}', True),
        ("Traceback (most recent call last):\n  File x\nKeyError: 1", True),
        ('time=1 level=warning event="runc said level=error msg=x"', False),
    ],
)
def test_a_log_that_begins_anew_after_a_power_cut_is_followed(tmp_path, line, is_error):
    (log := tmp_path / "m1/run/keeper.log").parent.mkdir(parents=True)
    with (logs := NodeLogs(tmp_path)).followed():
        log.write_text("before\n")
        assert logs.new_errors() == []
        log.unlink()
        log.write_text(f"{line}\n")
    assert logs.new_errors() == [f"m1/run/keeper.log: {line}"] * is_error
    assert list(logs.contents.values()) == [f"before\n{line}\n".encode()]


def test_a_wait_shows_what_its_comparison_saw():
    def states(name):
        return [f"{name} is pending"]

    wanted = 2
    with pytest.raises(AssertionError) as failure:
        wait_for(lambda: all(len(states(name)) == wanted for name in ["web"]), "two run", seconds=0)
    lines = ["not in 0 s: two run; last seen: False", "  states() returned ['web is pending']", "  wanted = 2"]
    assert str(failure.value).splitlines() == lines
