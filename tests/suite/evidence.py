"""A real test fails if one of its daemons logs an error, and a failure keeps all logs of the test's nodes.

A test that provokes an error names it: `@pytest.mark.logs_errors("No space left")`. The logs of a failure are kept in
`.cache/test-failures`, or in the directory SHOAL_TEST_EVIDENCE.
"""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.suite.node_logs import NodeLogs

LAST_LINES, MAX_SHOWN_ERRORS = 15, 10
# what a node logs when a test makes its disk stall, fill up or turn read-only
OF_SICK_DISKS = (
    "filesystem accepts no more writes",
    "disk has stalled",
    "waits for room on its disk",
    "disk I/O error",
    "Read-only file system",
)
# of the running test and of its module's fixtures
_watched: list[NodeLogs] = []


@contextlib.contextmanager
def watched(directory: Path) -> Iterator[None]:
    """Watch the logs of the nodes in a directory. Leave the block before the directory is deleted."""
    logs = NodeLogs(directory)
    if "PYTEST_CURRENT_TEST" in os.environ:
        _watched.append(logs)
    try:
        with logs.followed():
            yield
    except Exception:
        if logs not in _watched:
            print(_last_lines(logs))
        raise


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "logs_errors(*patterns): daemons may log errors that match these expressions")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item):
    report = yield
    expected = [pattern for mark in item.iter_markers("logs_errors") for pattern in mark.args]
    logged = (error for logs in _watched for error in logs.new_errors())
    if errors := [error for error in logged if not any(re.search(pattern, error) for pattern in expected)]:
        text = "\n".join(["a daemon has logged an unexpected error:", *errors[:MAX_SHOWN_ERRORS]])
        if report.failed:
            report.sections.append(("errors", text))
        else:
            report.outcome, report.longrepr = "failed", text
    if report.failed and _watched:
        folder = _keep(item, report)
        report.sections.append(("logs", "\n".join([*map(_last_lines, _watched), f"All logs are in {folder}"])))
    if report.when == "teardown":
        _watched[:] = [logs for logs in _watched if logs.is_open]
    return report


def _keep(item: pytest.Item, report: pytest.TestReport) -> Path:
    top = Path(os.environ.get("SHOAL_TEST_EVIDENCE") or item.config.rootpath / ".cache" / "test-failures")
    name = re.sub(r"[^\w.]+", "-", item.nodeid.removeprefix("tests/"))[:180]
    folder = top / f"{time.strftime('%Y%m%d-%H%M%S')}-{name}"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / f"{report.when}.txt").write_text("\n".join([report.longreprtext, *(text for _, text in report.sections)]))
    for logs in _watched:
        logs.read_all()
        for path, content in list(logs.contents.items()):
            copy = folder / logs.directory.name / path
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(bytes(content))
    return folder


def _last_lines(logs: NodeLogs) -> str:
    lines = []
    for path, content in sorted(logs.contents.items()):
        if path.name == "shoald.log":
            lines += [f"--- {path}", *content.decode(errors="replace").splitlines()[-LAST_LINES:]]
    return "\n".join(lines)
