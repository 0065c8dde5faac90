"""`pytest --outcomes=FILE` adds a line for each test, from which the gate makes its report."""

from __future__ import annotations

import json
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.suite.durations import clocks
from tests.suite.tiers import tier_of


class Outcome(NamedTuple):
    """`result`: passed, failed or skipped. `reason`: why it was skipped."""

    test: str
    tier: str
    result: str
    reason: str = ""
    seconds: float = 0.0


def read_outcomes(path: Path) -> list[Outcome]:
    return [Outcome(*json.loads(line)) for line in path.read_text().splitlines()] if path.exists() else []


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--outcomes", type=Path, help="add each test's result and duration to this file")


def pytest_configure(config: pytest.Config) -> None:
    if (path := config.getoption("outcomes")) and not config.getoption("numprocesses", 0):
        config.pluginmanager.register(Recorder(path))


class Recorder:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._reports: list[pytest.TestReport] = []

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._reports.append(report)

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item):
        self._reports.clear()
        began_at, _ = clocks()
        has_run = yield
        ended_at, _ = clocks()
        outcome = Outcome(item.nodeid, tier_of(item), *self._result_and_reason(), ended_at - began_at)
        with self._path.open("a") as file:
            file.write(json.dumps(outcome) + "\n")
        return has_run

    def _result_and_reason(self) -> tuple[str, str]:
        if any(report.failed for report in self._reports):
            return "failed", ""
        for report in self._reports:
            if report.skipped and not hasattr(report, "wasxfail"):
                return "skipped", report.longrepr[2].removeprefix("Skipped: ")
        return "passed", ""
