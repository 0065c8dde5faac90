"""On which shard, in which order and with which priority tests run."""

from __future__ import annotations

import argparse
import os
import re
from collections import defaultdict

import pytest

# These only compute, and have no deadline in real time. So they can take what daemons leave of the processor.
PATIENT = ("tests/sim/", "tests/property/", "tests/vectors/", "tests/unit/core/", "tests/unit/compose/")
LOWEST_PRIORITY = 19


def shard(text: str) -> tuple[int, int]:
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"{text!r} isn't a shard: write 2/4 for the second of four")
    return int(match[1]), int(match[2])


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--shard", type=shard, default=(1, 1), help="2/4 runs the second of four parts")
    parser.addoption("--reverse", action="store_true", help="run the tests of each module from last to first")
    parser.addoption("--alone", action="store_true", help="give each test new fixtures, as if it were run by name")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    groups = defaultdict(list)
    for item in reversed(items) if config.getoption("reverse") else items:
        # the tests of a module may share a lab, but searches share nothing and take hours together
        name = item.nodeid if item.get_closest_marker("search") else item.nodeid.partition("::")[0]
        groups[name].append(item)
    number, count = config.getoption("shard")
    items[:] = [item for name in sorted(groups)[number - 1 :: count] for item in groups.pop(name)]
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
