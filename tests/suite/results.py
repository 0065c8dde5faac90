"""`pytest --results=DIRECTORY` lets a long run finish in parts: it leaves out the tests that have passed before.

Each source tree has its own files there. `TREE.passed` lists the tests that have passed, teardown included.
`TREE.failures` gets each failure at once, where pytest itself would only print it at the end. A test that has failed
fails again without being run, until the tree changes: a second try must not hide a race.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.suite.source_tree import tree_id

HEADING = "== failed: "


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", type=Path, help="note results in this directory, and leave out tests that have one")


def pytest_configure(config: pytest.Config) -> None:
    if directory := config.getoption("results"):
        config.pluginmanager.register(Results(directory.resolve(), config.rootpath, hasattr(config, "workerinput")))


class Results:
    """With several processes, the workers leave tests out, and only their controller writes."""

    def __init__(self, directory: Path, root: Path, is_worker: bool) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._directory, self._root, self._is_worker = directory, root, is_worker
        self._tree = tree_id(root, without=directory)
        self._passed, self._failures = directory / f"{self._tree}.passed", directory / f"{self._tree}.failures"
        self._passed_earlier = set(_lines(self._passed))
        self._failed_earlier = {
            each.removeprefix(HEADING) for each in _lines(self._failures) if each.startswith(HEADING)
        }
        self._awaiting_teardown: set[str] = set()

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]):
        # after all other plugins, so that shards stay the same while results come in
        yield
        config.hook.pytest_deselected(items=[item for item in items if item.nodeid in self._passed_earlier])
        items[:] = [item for item in items if item.nodeid not in self._passed_earlier]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        if item.nodeid in self._failed_earlier:
            pytest.fail(f"it has already failed with this source tree: see {self._failures}", pytrace=False)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if self._is_worker or report.skipped or report.nodeid in self._failed_earlier:
            return
        if report.failed:
            with self._failures.open("a") as file:
                sections = (text for _, text in report.sections)
                print(HEADING + report.nodeid, report.longreprtext, *sections, sep="\n", file=file)
        elif report.when == "call":
            self._awaiting_teardown.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self._awaiting_teardown:
            with self._passed.open("a") as file:
                file.write(f"{report.nodeid}\n")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._passed_earlier:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.write_line(f"{len(self._passed_earlier)} tests have passed in earlier parts: {self._passed}")
        if tree_id(self._root, without=self._directory) != self._tree:
            self._passed.write_text("".join(f"{name}\n" for name in sorted(self._passed_earlier)))
            terminalreporter.write_line("files have changed during this part, so its results don't count")


def _lines(path: Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []
