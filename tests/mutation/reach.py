"""Which tests reach which lines. As a plugin of pytest it records that, for each module that has no record yet."""

from __future__ import annotations

import functools
import hashlib
import json
import time
from collections import Counter, defaultdict
from collections.abc import Iterable
from pathlib import Path

import coverage
import pytest

from tests.suite.source_tree import REPOSITORY

PACKAGES = ("core", "compose", "recipes", "cli/fleet")
SOURCE = REPOSITORY / "src" / "shoal"
RECORDS = REPOSITORY / ".cache" / "mutation"
MARKS = "not (root or long or search)"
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


@functools.cache
def _directory() -> Path:
    return RECORDS / hashlib.sha256(json.dumps(sources()).encode()).hexdigest()[:12]


def record_of(module: str) -> Path:
    """Return the file with the seconds of a module's tests. The one without its suffix has their lines."""
    return _directory() / f"{hashlib.sha256(module.encode() + (REPOSITORY / module).read_bytes()).hexdigest()}.json"


def reaching(lines: Iterable[tuple[str, int]]) -> dict[tuple[str, int], dict[str, float]]:
    """Return the tests that reach each of these lines, with their seconds."""
    wanted, found = defaultdict(list), defaultdict(dict)
    for path, line in lines:
        wanted[path].append(line)
    for record in filter(Path.exists, map(record_of, modules())):
        seconds, data = json.loads(record.read_text()), coverage.CoverageData(record.with_suffix(""))
        data.read()
        for path, numbers in wanted.items():
            tests = data.contexts_by_lineno(str(SOURCE / path))
            for line in numbers:
                found[path, line] |= {test: seconds[test] for test in tests.get(line, ()) if test in seconds}
    return found


class Recorder:
    def __init__(self, module: str) -> None:
        self._record, self._seconds = record_of(module), Counter()
        self._record.parent.mkdir(parents=True, exist_ok=True)
        patterns = [f"{SOURCE / package}/*" for package in PACKAGES]
        self._coverage = coverage.Coverage(self._record.with_suffix(""), include=patterns, config_file=False)
        self._coverage.set_option("run:disable_warnings", ["no-data-collected"])
        # the default of Python 3.14 has no contexts
        self._coverage.set_option("run:core", "ctrace")
        self._test, self._since = "", time.process_time()
        self._coverage.start()

    def begin(self, test: str) -> None:
        if test != self._test:
            self._seconds[self._test] += time.process_time() - self._since
            self._coverage.switch_context(test)
            self._test, self._since = test, time.process_time()

    def finish(self) -> None:
        self.begin("")
        del self._seconds[""]
        self._coverage.stop()
        self._coverage.save()
        self._record.write_text(json.dumps(self._seconds))


_recorders: dict[str, Recorder] = {}


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item, nextitem: pytest.Item | None):
    module = item.nodeid.partition("::")[0]
    if module not in _recorders:
        _recorders[module] = Recorder(module)
    _recorders[module].begin(item.nodeid.partition("[")[0])
    result = yield
    if nextitem is None or nextitem.path != item.path:
        _recorders.pop(module).finish()
    return result
