"""In which order, on which shard and with which priority tests run."""

from __future__ import annotations

import argparse
import os
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence

import pytest

from tests.suite.durations import saved
from tests.suite.tiers import tier_of

# for a test whose module has no recorded duration
GUESSED_SECONDS = {"default": 0.1, "rest": 1.0, "gate": 30.0, "search": 600.0, "hosts": 600.0}
# These only compute, and have no deadline in real time. So they can take what daemons leave of the processor.
PATIENT = ("tests/sim/", "tests/property/", "tests/vectors/", "tests/unit/core/", "tests/unit/compose/")
LOWEST_PRIORITY = 19


def shard(text: str) -> tuple[int, int]:
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"{text!r} isn't a shard: write 2/4 for the second of four")
    return int(match[1]), int(match[2])


def split(seconds: Mapping[str, float], count: int) -> list[list[str]]:
    """Deal out work, the slowest first, each to the shard that has the least so far."""
    shards: list[list[str]] = [[] for _ in range(count)]
    for name in sorted(seconds, key=lambda name: (-seconds[name], name)):
        min(shards, key=lambda names: sum(seconds[each] for each in names)).append(name)
    return shards


def for_processes(slowest_first: Sequence[str], count: int) -> list[str]:
    """xdist gives each process two pieces of work at the start, so let the quickest follow the slowest."""
    slowest, others = slowest_first[:count], slowest_first[count:]
    quickest = others[::-1][:count]
    return [*slowest, *quickest, *others[: len(others) - len(quickest)]]


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--shard", type=shard, default=(1, 1), help="2/4 runs the second of four equal parts")
    parser.addoption("--reverse", action="store_true", help="run the tests of each module from last to first")
    parser.addoption("--alone", action="store_true", help="give each test new fixtures, as if it were run by name")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    durations, groups, seconds = saved(), defaultdict(list), defaultdict(float)
    for item in reversed(items) if config.getoption("reverse") else items:
        tier, module = tier_of(item), item.nodeid.partition("::")[0]
        # the tests of a module may share a lab, but searches share nothing and take hours together
        name = item.nodeid if tier == "search" else module
        groups[name].append(item)
        known = durations.get((tier, module))
        seconds[name] += known.seconds / known.tests if known else GUESSED_SECONDS[tier]
    number, count = config.getoption("shard")
    processes = getattr(config, "workerinput", {}).get("workercount", 0)
    names = for_processes(split(seconds, count)[number - 1], processes)
    items[:] = [item for name in names for item in groups.pop(name)]
    config.hook.pytest_deselected(items=[item for others in groups.values() for item in others])


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item):
    # only root gets its priority back, and only root runs daemons
    if not (item.nodeid.startswith(PATIENT) and _may_raise_priority()):
        return (yield)
    usual = os.getpriority(os.PRIO_PROCESS, 0)
    os.setpriority(os.PRIO_PROCESS, 0, LOWEST_PRIORITY)
    try:
        return (yield)
    finally:
        os.setpriority(os.PRIO_PROCESS, 0, usual)


def _may_raise_priority() -> bool:
    usual = os.getpriority(os.PRIO_PROCESS, 0)
    try:
        os.setpriority(os.PRIO_PROCESS, 0, usual - 1)
    except PermissionError:
        return False
    os.setpriority(os.PRIO_PROCESS, 0, usual)
    return True


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    if item.config.getoption("alone"):
        item.session._setupstate.teardown_exact(item.session)
