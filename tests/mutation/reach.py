"""Which tests reach which lines. As a plugin of pytest it records that, for each module that has no record yet."""

from __future__ import annotations

import functools
import hashlib
import time
from collections.abc import Iterable
from pathlib import Path

import coverage
import msgspec
import pytest

from tests.suite.source_tree import REPOSITORY

PACKAGES = ("core", "compose", "recipes", "cli/fleet")
SOURCE = REPOSITORY / "src" / "shoal"
RECORDS = REPOSITORY / ".cache" / "mutation"
MARKS = "not (root or search)"
# these run nothing of the packages in their own process
WITHOUT_REACH = ("test_cluster_sim", "test_raft_sim", "test_slow_disks_sim", "/raft/", "/rpc/", "/etcd/")


@functools.cache
def sources() -> dict[str, str]:
    paths = sorted(path for package in PACKAGES for path in (SOURCE / package).rglob("*.py"))
    return {str(path.relative_to(SOURCE)): path.read_text() for path in paths}


def modules() -> list[str]:
    folders = (REPOSITORY / "tests" / name for name in ("unit", "property", "sim"))
    names = (str(path.relative_to(REPOSITORY)) for folder in folders for path in folder.rglob("test_*.py"))
    return sorted(name for name in names if not any(part in name for part in WITHOUT_REACH))


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


class Record(msgspec.Struct):
    """`module`, `files`: the digests of a test module and of the files that it has reached. The rest is by test."""

    module: str
    files: dict[str, str] = {}
    seconds: dict[str, float] = {}
    lines: dict[str, dict[str, list[int]]] = {}


def _path_of(module: str) -> Path:
    return RECORDS / f"{module.replace('/', '.')}.json"


def record_of(module: str) -> Record | None:
    """Return None if there is none, or if the module or anything that it reaches has changed."""
    try:
        record = msgspec.json.decode(_path_of(module).read_bytes(), type=Record)
    except (FileNotFoundError, msgspec.DecodeError):
        return None
    are_same = all(digest == _digest(sources().get(path, "")) for path, digest in record.files.items())
    return record if are_same and record.module == _digest((REPOSITORY / module).read_text()) else None


def reaching(lines: Iterable[tuple[str, int]]) -> dict[tuple[str, int], dict[str, float]]:
    """Return the tests that reach each of these lines, with their seconds."""
    found = {place: {} for place in lines}
    for record in filter(None, map(record_of, modules())):
        for (path, line), tests in found.items():
            tests |= {test: record.seconds[test] for test, its in record.lines.items() if line in its.get(path, ())}
    return found


class Recorder:
    """One measurement lasts for the whole process, because Shoal keeps threads from one test to the next."""

    def __init__(self) -> None:
        patterns = [f"{SOURCE / package}/*" for package in PACKAGES]
        self._coverage = coverage.Coverage(None, include=patterns, config_file=False)
        self._coverage.set_option("run:disable_warnings", ["no-data-collected"])
        # the default of Python 3.14 reports each line only once
        self._coverage.set_option("run:core", "ctrace")
        self._record, self._since, self._has_failed = Record(""), 0.0, False

    def pytest_collection_finish(self) -> None:
        self._coverage.start()
        self._since = time.process_time()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._has_failed |= report.failed

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None):
        result = yield
        test = item.nodeid.partition("[")[0]
        if nextitem is None or nextitem.nodeid.partition("[")[0] != test:
            self._note(test)
        if nextitem is None or nextitem.path != item.path:
            self._save(test.partition("::")[0])
        return result

    def _note(self, test: str) -> None:
        self._record.seconds[test] = time.process_time() - self._since
        data = self._coverage.get_data()
        reached = {file: lines for file in data.measured_files() if (lines := data.lines(file))}
        if reached:
            data.purge_files(reached)
        self._record.lines[test] = {file.removeprefix(f"{SOURCE}/"): lines for file, lines in reached.items()}
        self._since = time.process_time()

    def _save(self, module: str) -> None:
        record = self._record
        record.module = _digest((REPOSITORY / module).read_text())
        record.files = {path: _digest(sources()[path]) for path in set().union(*record.lines.values())}
        if not self._has_failed:
            RECORDS.mkdir(parents=True, exist_ok=True)
            _path_of(module).write_bytes(msgspec.json.encode(record))
        self._record, self._has_failed = Record(""), False


def pytest_configure(config: pytest.Config) -> None:
    if not config.getoption("numprocesses", 0):
        config.pluginmanager.register(Recorder())
