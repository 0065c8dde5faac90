"""Records how long each module takes in each tier. The slowest modules start first, and shards get equal shares.

    python -m tests.suite.durations [TIER]     the slowest modules, and the sums
    python -m tests.suite.durations --save     take the latest runs into durations.tsv

CPU time includes the processes that a test has waited for, such as daemons and commands, but not those that outlive
their parents, such as the containers of a killed daemon. The wait for admission doesn't count.
"""

from __future__ import annotations

import argparse
import os
import time
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.suite.admission import MACHINE
from tests.suite.source_tree import REPOSITORY
from tests.suite.tiers import TIERS, tier_of

SAVED = Path(__file__).with_suffix(".tsv")
# one line for each test; a later line outdates an earlier one
LATEST = Path(".cache/test-durations.tsv")
SHOWN_MODULES = 30


class Duration(NamedTuple):
    tests: int = 0
    seconds: float = 0.0
    cpu_seconds: float = 0.0

    def plus(self, other: Duration) -> Duration:
        return Duration(*map(sum, zip(self, other, strict=True)))


# by tier and module
Durations = dict[tuple[str, str], Duration]


def _rows(path: Path) -> list[list[str]]:
    return [line.split("\t") for line in path.read_text().splitlines()] if path.exists() else []


def saved() -> Durations:
    return {
        (tier, module): Duration(int(tests), float(seconds), float(cpu_seconds))
        for tier, module, tests, seconds, cpu_seconds in _rows(SAVED)[1:]
    }


def latest(root: Path) -> Durations:
    found: Durations = {}
    for name, (tier, seconds, cpu_seconds) in {name: rest for name, *rest in _rows(root / LATEST)}.items():
        key = (tier, name.partition("::")[0])
        found[key] = found.get(key, Duration()).plus(Duration(1, float(seconds), float(cpu_seconds)))
    return found


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-durations", action="store_true", help=f"add each test's duration to {LATEST}")


def clocks() -> tuple[float, float]:
    """Return the time and the CPU time, in seconds."""
    times = os.times()
    return time.monotonic() - MACHINE.waited_seconds, time.process_time() + times.children_user + times.children_system


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item):
    before = clocks()
    result = yield
    if item.config.getoption("record_durations"):
        seconds, cpu_seconds = (now - then for now, then in zip(clocks(), before, strict=True))
        path = item.config.rootpath / LATEST
        path.parent.mkdir(exist_ok=True)
        with path.open("a") as file:
            file.write(f"{item.nodeid}\t{tier_of(item)}\t{seconds:.3f}\t{cpu_seconds:.3f}\n")
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("tier", nargs="?", choices=TIERS)
    parser.add_argument("--save", action="store_true")
    given = parser.parse_args()
    known = {
        (tier, module): each
        for (tier, module), each in (saved() | latest(REPOSITORY)).items()
        if tier in TIERS and (REPOSITORY / module).exists()
    }
    if given.save:
        rows = ("{}\t{}\t{}\t{:.1f}\t{:.1f}\n".format(*key, *each) for key, each in sorted(known.items()))
        SAVED.write_text("tier\tmodule\ttests\tseconds\tcpu_seconds\n" + "".join(rows))
        (REPOSITORY / LATEST).unlink(missing_ok=True)
    shown = {key: each for key, each in known.items() if given.tier in (None, key[0])}
    sums: Durations = {}
    for (tier, _), each in shown.items():
        sums[tier, "all modules"] = sums.get((tier, "all modules"), Duration()).plus(each)
    slowest = sorted(shown.items(), key=lambda pair: -pair[1].seconds)[:SHOWN_MODULES]
    print("seconds    CPU  tests  tier     module")
    for (tier, module), each in (*slowest, *sums.items()):
        print(f"{each.seconds:7.0f} {each.cpu_seconds:6.0f} {each.tests:6}  {tier:8} {module}")


if __name__ == "__main__":
    main()
