"""`pytest --results=DIRECTORY` lets a long run finish in parts: it leaves out the tests that have passed before.

Each source tree has its own files there. `TREE.passed` lists the tests that have passed, teardown included.
`TREE.failures` gets each failure at once, where pytest itself would only print it at the end. A test that has failed
fails again without being run, until the tree changes: a second try must not hide a race. Pages are a part of the
tree only for the tests that read them.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pytest

from tests.suite.page_readers import reads_pages
from tests.suite.source_tree import tree_id

HEADING = "== failed: "


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--results", type=Path, help="note results in this directory, and leave out tests that have one")


def pytest_configure(config: pytest.Config) -> None:
    if directory := config.getoption("results"):
        config.pluginmanager.register(Results(directory.resolve(), config.rootpath, hasattr(config, "workerinput")))


class Ledger:
    """The results of one tree: of the whole checkout, or of all but its pages."""

    def __init__(self, directory: Path, root: Path, *, with_pages: bool) -> None:
        self._present_tree = partial(tree_id, root, without=directory, with_pages=with_pages)
        self._tree = self._present_tree()
        name = f"{self._tree}-pages" if with_pages else self._tree
        self.passed, self.failures = directory / f"{name}.passed", directory / f"{name}.failures"
        self.passed_earlier = set(_lines(self.passed))
        self.failed_earlier = {each.removeprefix(HEADING) for each in _lines(self.failures) if each.startswith(HEADING)}

    def drop_if_outdated(self) -> bool:
        """Forget what has passed in this part if files have changed meanwhile. Returns whether they have."""
        if self._present_tree() == self._tree:
            return False
        self.passed.write_text("".join(f"{name}\n" for name in sorted(self.passed_earlier)))
        return True


class Results:
    """With several processes, the workers leave tests out, and only their controller writes."""

    def __init__(self, directory: Path, root: Path, is_worker: bool) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self._directory, self._root, self._is_worker = directory, root, is_worker
        self._ledgers = {with_pages: Ledger(directory, root, with_pages=with_pages) for with_pages in (False, True)}
        self._earlier_count = sum(len(ledger.passed_earlier) for ledger in self._ledgers.values())
        self._awaiting_teardown: set[str] = set()

    def _ledger_of(self, test: str) -> Ledger:
        return self._ledgers[reads_pages(self._root, test.partition("::")[0])]

    @pytest.hookimpl(wrapper=True)
    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]):
        # after all other plugins, so that shards stay the same while results come in
        yield
        done = {item for item in items if item.nodeid in self._ledger_of(item.nodeid).passed_earlier}
        config.hook.pytest_deselected(items=[item for item in items if item in done])
        items[:] = [item for item in items if item not in done]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        ledger = self._ledger_of(item.nodeid)
        if item.nodeid in ledger.failed_earlier:
            pytest.fail(f"it has already failed with this source tree: see {ledger.failures}", pytrace=False)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        ledger = self._ledger_of(report.nodeid)
        if self._is_worker or report.skipped or report.nodeid in ledger.failed_earlier:
            return
        if report.failed:
            with ledger.failures.open("a") as file:
                sections = (text for _, text in report.sections)
                print(HEADING + report.nodeid, report.longreprtext, *sections, sep="\n", file=file)
        elif report.when == "call":
            self._awaiting_teardown.add(report.nodeid)
        elif report.when == "teardown" and report.nodeid in self._awaiting_teardown:
            with ledger.passed.open("a") as file:
                file.write(f"{report.nodeid}\n")

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self._earlier_count:
            session.exitstatus = pytest.ExitCode.OK

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.write_line(f"{self._earlier_count} tests have passed in earlier parts: {self._directory}")
        has_other_source = self._ledgers[False].drop_if_outdated()
        has_other_files = self._ledgers[True].drop_if_outdated()
        if has_other_source:
            terminalreporter.write_line("files have changed during this part, so its results don't count")
        elif has_other_files:
            terminalreporter.write_line("pages have changed during this part, so their tests don't count")


def _lines(path: Path) -> list[str]:
    return path.read_text().splitlines() if path.exists() else []
