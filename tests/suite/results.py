"""`pytest --results=FILE` lets a long run finish in parts: it leaves out the modules that have passed in earlier ones.

A module runs whole or not at all, since its tests may share a lab and build on each other. Each line of the file has
the commit and the id of a test that has passed, teardown included. Failures go to a `.failures` file beside it at
once, where pytest itself would only print them at the end.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", type=Path, help="note each test that passes in this file, and skip finished modules")


def pytest_configure(config: pytest.Config) -> None:
    if path := config.getoption("results"):
        config.pluginmanager.register(Results(path, is_worker=hasattr(config, "workerinput")))


class Results:
    """With several processes, the workers leave tests out, and only their controller writes."""

    def __init__(self, path: Path, is_worker: bool) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
        self._path, self._is_worker = path, is_worker
        self._passed_earlier = {line.partition(" ")[2] for line in path.read_text().splitlines()}
        self._awaiting_teardown: set[str] = set()
        words = ["git", "-C", Path(__file__).parent, "describe", "--always", "--dirty"]
        self._commit = subprocess.run(words, capture_output=True, text=True, check=False).stdout.strip() or "unknown"

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        unfinished = {item.path for item in items if item.nodeid not in self._passed_earlier}
        config.hook.pytest_deselected(items=[item for item in items if item.path not in unfinished])
        items[:] = [item for item in items if item.path in unfinished]

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._is_worker or report.skipped:
            return
        if report.failed:
            with self._path.with_suffix(".failures").open("a") as file:
                print(f"== {self._commit} {report.nodeid}", report.longreprtext, report.capstdout, sep="\n", file=file)
        elif report.when == "call":
            self._awaiting_teardown.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self._awaiting_teardown:
            with self._path.open("a") as file:
                print(self._commit, report.nodeid, file=file)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._passed_earlier:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.write_line(f"{len(self._passed_earlier)} tests have passed in earlier parts: {self._path}")
