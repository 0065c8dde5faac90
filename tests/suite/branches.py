"""Measures which branches of the pure decisions the unit and property tests take, and enforces the level.

As a plugin of pytest it records into the directory SHOAL_BRANCHES; `python -m tests.suite.branches` judges them.
Other tests aren't measured: a branch that only a daemon or a simulation happens to take has no test of its own.
"""

from __future__ import annotations

import json
import os
import sys
from pathlib import Path

import coverage
import pytest

SOURCE = Path(__file__).resolve().parents[2] / "src" / "shoal"
MEASURED_TESTS = ("tests/unit/", "tests/property/")
REQUIRED_PERCENT = {"core": 99.0, "compose": 98.0}


def measurement(directory: str) -> coverage.Coverage:
    sources = [str(SOURCE / package) for package in REQUIRED_PERCENT]
    made = coverage.Coverage(f"{directory}/records", data_suffix=True, branch=True, source=sources, config_file=False)
    made.set_option("run:disable_warnings", ["module-not-measured", "no-data-collected"])
    return made


class Recorder:
    def __init__(self, directory: str) -> None:
        self._coverage = measurement(directory)
        self._is_recording = False

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._record(nodeid.startswith(MEASURED_TESTS))

    def pytest_sessionfinish(self) -> None:
        self._record(False)

    def _record(self, is_wanted: bool) -> None:
        if is_wanted and not self._is_recording:
            self._coverage.start()
        elif self._is_recording and not is_wanted:
            self._coverage.stop()
            self._coverage.save()
        self._is_recording = is_wanted


def pytest_configure(config: pytest.Config) -> None:
    # taken out of the environment only where tests run, so that a pytest which they start records nothing
    if not config.getoption("numprocesses", 0) and (directory := os.environ.pop("SHOAL_BRANCHES", "")):
        config.pluginmanager.register(Recorder(directory))


def main(directory: str) -> int:
    records = measurement(directory)
    records.combine([directory], keep=True)
    records.json_report(outfile=f"{directory}/report.json")
    files = json.loads(Path(directory, "report.json").read_text())["files"]
    status = 0
    for package, required in REQUIRED_PERCENT.items():
        own = {name: file for name, file in files.items() if Path(name).resolve().is_relative_to(SOURCE / package)}
        branches = sum(file["summary"]["num_branches"] for file in own.values())
        missed = [(name, *jump) for name, file in own.items() for jump in file["missing_branches"]]
        percent = 100 * (1 - len(missed) / branches)
        print(f"branches of {package}: {percent:.1f} % of {branches} are taken; {required} % are required")
        if percent < required:
            status = 1
            for name, start, end in missed:
                print(f"  {name}:{start}: never {'returns' if end < 0 else f'goes on to line {end}'}")
    return status


if __name__ == "__main__":
    sys.exit(main(os.environ["SHOAL_BRANCHES"]))
