"""Health checks of an engine, with probes that are made up."""

from __future__ import annotations

import asyncio
import os
import time
from types import SimpleNamespace
from typing import Any

import pytest

from shoal.engine.events import NodeEvents
from shoal.engine.health.checks import HealthChecks
from shoal.engine.live import ContainerEntry
from shoal.lib.clock import SystemClock
from shoal.lib.ids import Ids
from shoal.model.containers.container import Container, ContainerConfig, ContainerState, HealthStatus
from shoal.model.containers.spec import HealthConfig
from tests.unit.manager.test_background_work import LoopClock, pass_seconds
from tests.unit.manager.test_nothing_forgotten import run

HOUR_NS = 3600 * 10**9


class FailingProbes:
    def prepare(self, *_: object) -> None: ...

    def forget(self, _: str) -> None: ...

    def stop_prober(self, _: str) -> None: ...

    async def run(self, *_: object) -> object:
        return SimpleNamespace(code=1, output=b"")


@pytest.mark.parametrize("is_adopted", [False, True])
def test_the_start_period_ends_although_the_clock_was_set_back(is_adopted: bool) -> None:
    async def in_thread(work: Any) -> Any:
        return work()

    async def scenario() -> None:
        clock = SystemClock()
        checks = HealthChecks(FailingProbes(), clock, Ids(), in_thread, NodeEvents(clock), lambda _: False)
        healthcheck = HealthConfig(
            test=("CMD", "x"), interval=10**6, start_interval=10**6, start_period=10**7, retries=1
        )
        config = ContainerConfig(name="c", image="busybox", healthcheck=healthcheck)
        started_at_ns = time.time_ns() + HOUR_NS
        state = ContainerState(status="running", pid=os.getpid(), started_at_ns=started_at_ns)
        live = ContainerEntry(Container(id="c", config=config, image_id="", created_at_ns=started_at_ns, state=state))
        checks.begin(live, is_adopted)
        while live.container.state.health.status != HealthStatus.UNHEALTHY:  # type: ignore[union-attr]
            await live.news.wait()
        await checks.close()

    asyncio.run(asyncio.wait_for(scenario(), 20))


@pytest.mark.parametrize(("is_explained", "counted"), [(True, [0, 1]), (False, [0, -1])])
def test_a_timeout_for_lack_of_memory_does_not_count(is_explained: bool, counted: list[int]) -> None:
    codes = iter([0, None])

    class StarvedProbes(FailingProbes):
        async def run(self, *_: object) -> object:
            code = next(codes, 1)
            if live.container.state.health.status == HealthStatus.UNHEALTHY:
                await asyncio.Future()
            return SimpleNamespace(code=code, output=b"")

    config = ContainerConfig(
        name="c", image="busybox", healthcheck=HealthConfig(test=("x",), interval=10**6, retries=1)
    )
    state = ContainerState(status="running", pid=os.getpid())
    live = ContainerEntry(Container(id="c", config=config, image_id="", created_at_ns=0, state=state))

    async def scenario() -> None:
        clock = SystemClock()
        checks = HealthChecks(
            StarvedProbes(), clock, Ids(), asyncio.to_thread, NodeEvents(clock), lambda _: is_explained
        )
        checks.begin(live, False)
        while live.container.state.health.status != HealthStatus.UNHEALTHY:
            await live.news.wait()
        await checks.close()

    asyncio.run(asyncio.wait_for(scenario(), 20))
    assert [each.exit_code for each in live.container.state.health.log] == counted


@pytest.mark.parametrize(
    ("interval_seconds", "is_adopted", "codes", "ages_seconds", "is_rechecked"),
    [
        (3600, False, [1, 0, 0], [2, 4, 34], True),
        (3600, False, [0, 1, 0, 0], [2, 32, 62, 92], True),
        (3600, False, [0, 1, 0, 1], [2, 32, 62, 92], False),
        (60, False, [0, 1], [2, 60], False),
        (70, False, [0, 0, 1], [2, 32, 70], False),
        (30, False, [0, 1], [2, 30], False),
        (3600, True, [1, 0, 0], [30, 60, 90], True),
        (30, True, [0], [29], False),
    ],
)
def test_an_early_success_is_rechecked_unless_a_regular_check_comes_first(
    interval_seconds, codes, ages_seconds, is_rechecked, is_adopted, monkeypatch
):
    monkeypatch.setattr("shoal.engine.health.checks.age_seconds", lambda _: 1.0)
    monkeypatch.setattr("random.Random.random", lambda _: 0.999)
    clock, times = LoopClock(), []

    class ScriptedProbes(FailingProbes):
        async def run(self, *_):
            times.append(clock.monotonic())
            return SimpleNamespace(code=codes[len(times) - 1], output=b"")

    healthcheck = HealthConfig(test=("x",), interval=interval_seconds * 10**9, retries=1)
    config = ContainerConfig(name="c", image="busybox", healthcheck=healthcheck)
    state = ContainerState(status="running", pid=os.getpid())
    live = ContainerEntry(Container(id="c", config=config, image_id="", created_at_ns=0, state=state))

    async def scenario():
        checks = HealthChecks(ScriptedProbes(), clock, Ids(), asyncio.to_thread, NodeEvents(clock), lambda _: False)
        begun = clock.monotonic()
        checks.begin(live, is_adopted)
        await pass_seconds(min(100, 1.9 * interval_seconds))
        await checks.close()
        assert [round(each - begun) for each in times] == ages_seconds

    run(scenario)
    assert live.container.state.health.is_rechecked == is_rechecked
    assert live.container.state.health.log[-1].exit_code == codes[-1]
