"""For all tests: property tests draw the same examples each time, so that a run twice is the same run.

The gate sets SHOAL_SEED, and they draw new ones. With SHOAL_FUZZ_MINUTES, each
property test goes on drawing new ones for that long.
"""

from __future__ import annotations

import gc
import os
import time

import pytest
import structlog
from aiohttp import web_app
from hypothesis import HealthCheck, is_hypothesis_test, settings

from tests.seeds import NEW_SEED

PLUGINS = ("tiers", "shards", "branches", "evidence", "skips", "with_standby")
pytest_plugins = [f"tests.suite.{name}" for name in PLUGINS]

# as in the daemon, and before the tests are collected
gc.set_threshold(50_000, 20, 50)

# no deadlines: how long an example takes depends on what else the machine does
settings.register_profile("fixed", deadline=None, derandomize=True, database=None)
settings.register_profile("random", deadline=None, print_blob=True)
FUZZ_MINUTES = float(os.environ.get("SHOAL_FUZZ_MINUTES", "0"))
settings.register_profile("fuzz", settings.get_profile("random"), max_examples=2000, suppress_health_check=HealthCheck)
settings.load_profile("fuzz" if FUZZ_MINUTES else "random" if NEW_SEED else "fixed")

# the default draws every local variable, which blocks a test's event loop for seconds
structlog.dev.ConsoleRenderer.get_active().exception_formatter = structlog.dev.plain_traceback


def pytest_collection_finish() -> None:
    """Spare each later garbage collection the thousands of tests and their modules."""
    gc.collect()
    gc.freeze()


def pytest_runtest_logfinish() -> None:
    """aiohttp's cache would keep the last thousand applications alive, each with its whole simulated swarm."""
    web_app._cached_build_middleware.cache_clear()


@pytest.fixture(scope="session", autouse=True)
def own_hash_seeds() -> None:
    """Let each daemon have its own hash seed, as on real hosts. Only the tests' own process has a fixed one."""
    os.environ.pop("PYTHONHASHSEED", None)


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> None:
    if not FUZZ_MINUTES or not is_hypothesis_test(pyfuncitem.obj):
        return
    arguments = {name: pyfuncitem.funcargs[name] for name in pyfuncitem._fixtureinfo.argnames}
    end, rounds = time.monotonic() + FUZZ_MINUTES * 60, 0
    while time.monotonic() < end:
        pyfuncitem.obj(**arguments)
        rounds += 1
    print(
        f"{pyfuncitem.name}: {rounds} rounds of up to {pyfuncitem.obj._hypothesis_internal_use_settings.max_examples}"
    )
