"""Measures which branches of the pure decisions their own tests take, and enforces the level.

As a plugin of pytest it records into the directory SHOAL_BRANCHES; `scripts/test --branches` judges them.
Other tests aren't measured: a branch that only a daemon or a random simulation happens to take has no test of its own.
"""

from __future__ import annotations

import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import coverage
import pytest

from shoal.lib import threads

SOURCE = Path(__file__).resolve().parents[2] / "src" / "shoal"
MEASURED_TESTS = (
    "tests/unit/",
    "tests/property/",
    "tests/sim/decisions/test_bad_paths",
    "tests/sim/decisions/test_silent_hosts",
    "tests/sim/remedies/test_findings.py::test_link",
    "tests/sim/remedies/test_findings.py::test_a_worker_that_an_undo",
    "tests/sim/decisions/test_deployments",
    "tests/sim/decisions/test_safe_updates",
    "tests/sim/decisions/test_identity",
    "tests/sim/decisions/test_one_entry",
    "tests/sim/decisions/test_pre_start",
    "tests/sim/decisions/test_schedule_label",
    "tests/sim/decisions/test_shared_storage",
    "tests/sim/releases/test_ways_back",
    "tests/sim/decisions/test_anonymous_volumes",
    "tests/sim/decisions/test_one_copy",
    "tests/sim/remedies/test_waits.py::test_writer_node",
    "tests/sim/effects/test_questions",
    "tests/sim/storage/",
    "tests/sim/updates/",
    "tests/sim/verdicts/",
)
# Measuring makes these slow tests two to three times slower, and other tests take their branches too.
UNMEASURED_TESTS = (
    "tests/property/real_compose/",
    "tests/property/test_convergence",
    "tests/property/test_flag_languages",
    "tests/property/test_json_decoder",
    "tests/property/test_log_seeking",
    "tests/property/test_releases",
    "tests/property/test_schedules",
    "tests/property/test_steady_slots",
    "tests/property/test_store",
    "tests/property/test_updates",
    "tests/unit/builder/test_http2",
    "tests/unit/cli/services/test_waiting",
    "tests/unit/cli/stacks/test_scheduled_runs.py::test_no_change_starts",
    "tests/unit/cli/test_examples",
    "tests/unit/client/",
    "tests/unit/core/schedule/test_data.py::test_a_slot_returns_to_its_node",
    "tests/unit/manager/test_networks.py::test_addresses_of_a_thousand",
    "tests/unit/manager/test_orchestrator_changes",
    "tests/unit/manager/test_releases.py::test_a_bad_release_is_rolled_back_whatever",
    "tests/unit/manager/test_releases.py::test_crashes_count",
    "tests/unit/raft/",
    "tests/unit/status/test_services.py::test_nothing_is_resolved",
    "tests/unit/status/test_services.py::test_silencing_a_node",
    "tests/unit/volumes/test_switch",
)
REQUIRED_PERCENT = {"core": 99.0, "compose": 98.0}


def measurement(directory: str) -> coverage.Coverage:
    sources = [str(SOURCE / package) for package in REQUIRED_PERCENT]
    made = coverage.Coverage(f"{directory}/records", data_suffix=True, branch=True, source=sources, config_file=False)
    made.set_option("run:disable_warnings", ["module-not-measured", "no-data-collected"])
    return made


class Recorder:
    def __init__(self, directory: str) -> None:
        self._coverage = measurement(directory)
        self._is_recording = self._has_records = False

    def pytest_runtest_logstart(self, nodeid: str) -> None:
        self._record(nodeid.startswith(MEASURED_TESTS) and not nodeid.startswith(UNMEASURED_TESTS))

    def pytest_sessionfinish(self) -> None:
        self._record(False)
        if self._has_records:
            self._coverage.save()

    def _record(self, is_wanted: bool) -> None:
        if is_wanted and not self._is_recording:
            self._coverage.start()
            _renew_reserved_threads()
        elif self._is_recording and not is_wanted:
            self._coverage.stop()
            self._has_records = True
        self._is_recording = is_wanted


def _renew_reserved_threads() -> None:
    """Only threads that start during a measurement are measured, and these outlast the test that has started them."""
    for each in vars(threads).values():
        if isinstance(each, threads.ReservedThreads):
            each._pool = ThreadPoolExecutor(each._pool._max_workers, each._pool._thread_name_prefix)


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
        print(f"branches of {package}: {percent:.2f} % of {branches} are taken; {required} % are required")
        if percent < required:
            status = 1
            for name, start, end in missed:
                print(f"  {name}:{start}: never {'returns' if end < 0 else f'goes on to line {end}'}")
    return status


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
