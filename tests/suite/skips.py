"""In CI, a test that skips fails, unless its reason is one that a good CI machine may have.

Otherwise a virtual machine that stops booting, or a program that `scripts/setup` stops installing, would turn tests off
without anybody noticing.
"""

from __future__ import annotations

import os
import re

import pytest

EXPECTED_REASONS = (
    # other projects' files, which aren't in the repository
    "SHOAL_VECTORS",
    # Traefik, which Debian doesn't package
    "TRAEFIK",
    # nor does it package BuildKit
    "there is no BuildKit",
    # nor a current Docker Compose
    "COMPOSE_PEER",
    # a shallow clone
    "the repository's history does not reach back",
    "no conformance test has changed",
    # what the kernel was built with, and what the host is
    "this kernel has no ",
    "the kernel does not divide real-time",
    "the kernel itself carries the link",
    "there are no loop devices",
    "no block device",
    "this host has a journal",
    "this host can give it",
    "there is no man to read the pages",
    # Debian 12's own client is older
    r"docker \S+ lists in other forms than docker 28",
)


IS_IN_CI = bool(os.environ.get("CI"))


def pytest_configure(config: pytest.Config) -> None:
    """Shoal's commands read the variable too, and a test must do the same everywhere."""
    if not config.getoption("numprocesses", 0):
        os.environ.pop("CI", None)


def fail_if_unexpected(report: pytest.TestReport | pytest.CollectReport) -> None:
    if not (IS_IN_CI and report.skipped) or hasattr(report, "wasxfail"):
        return
    reason = report.longrepr[2]
    if not any(re.search(expected, reason) for expected in EXPECTED_REASONS):
        report.outcome = "failed"
        report.longrepr = (
            f"{reason}\nCI doesn't expect this skip: provide what is missing, or list it in tests/suite/skips.py"
        )


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    report = yield
    fail_if_unexpected(report)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    report = yield
    fail_if_unexpected(report)
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """A count of skipped tests wouldn't tell that nothing has judged the loader."""
    reasons = {report.longrepr[2] for report in terminalreporter.stats.get("skipped", ())}
    for reason in sorted(reason for reason in reasons if "COMPOSE_PEER" in reason):
        terminalreporter.write_line(reason)
