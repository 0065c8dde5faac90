"""The last hour of usage: from counters on a node to sums over the swarm."""

import asyncio

import pytest

from shoal.agent.usage import UsageRecorder
from shoal.core.pruning.images import DiskUse
from shoal.core.usage import hour, totals
from shoal.core.usage.hour import HOST, Amounts, Hour
from shoal.lib.clock import ManualClock
from shoal.model.base import replace
from shoal.model.usage import DiskUsage, ReadUsage, UsagePoint
from tests.doubles.swarm import PureSwarm, service_spec

START = 3_600_000


def recorded(*readings: dict, apart: int = 30) -> Hour:
    found = Hour()
    for number, counters in enumerate(readings):
        found.add(counters, START + number * apart, number * apart)
    return found


def test_counters_become_averages_over_all_sources_of_a_service() -> None:
    found = recorded(
        {("web", "a"): Amounts(500, 10), ("web", "route"): Amounts(requests=900, errors=90)},
        {("web", "a"): Amounts(515, 100), ("web", "b"): Amounts(3, 20), ("web", "route"): Amounts(0, 0, 960, 93)},
    )
    expected = UsagePoint(at_seconds=START, cpu_cores=0.6, memory_bytes=120, requests=2.0, errors=0.1)
    assert found.past("web", START + 30) == (expected,)
    assert found.now("web") == replace(expected, at_seconds=START + 30)
    assert found.past("other", START + 30) == (UsagePoint(at_seconds=START),)


def test_what_was_counted_before_is_no_peak() -> None:
    found = recorded({}, {("web", "route"): Amounts(requests=9000)}, {("web", "route"): Amounts(requests=30)})
    # the gateway was found again, and then replaced
    assert [each.requests for each in found.past("web", START + 60)] == [0, 1]


def test_readings_in_between_change_no_average() -> None:
    found = recorded(*({("web", "a"): Amounts(step * step, 64)} for step in range(4)), apart=10)
    assert found.past("web", START + 30) == (UsagePoint(at_seconds=START, cpu_cores=0.3, memory_bytes=64),)
    assert found.now("web").cpu_cores == 0.5


def test_an_hour_is_kept_and_no_more(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hour, "MAX_SERVICES", 1)
    both = {("early", "a"): Amounts(0, 1), ("late", "b"): Amounts(0, 2)}
    found = recorded(both, both)
    assert (found.now("late").memory_bytes, found.past("late", START + 30)[0].memory_bytes) == (2, 0)

    found = recorded(both, both, *[{("late", "b"): Amounts(0, 2)}] * 130)
    past = found.past("late", START + 131 * 30 - 1)
    assert [each.at_seconds for each in past] == list(range(START + 11 * 30, START + 131 * 30, 30))
    assert past[-1].memory_bytes == 2, "the service that is gone has made room"
    assert found.past("late", START + 3 * 3600) == ()


def test_a_node_measures_when_it_is_asked() -> None:
    clock, readings = ManualClock(), []

    async def read() -> dict:
        readings.append(Amounts(cpu_seconds=len(readings), memory_bytes=7))
        return {(HOST, ""): readings[-1]}

    async def ask_thrice() -> None:
        recorder = UsageRecorder(read, lambda: {"/data": DiskUse(used_bytes=1, free_bytes=3)}, clock)
        await recorder.handle(ReadUsage())
        clock.advance(2)
        host, service = (
            await recorder.handle(ReadUsage(with_past=True)),
            await recorder.handle(ReadUsage(service_id="s")),
        )
        assert (host.now.cpu_cores, host.now.memory_bytes, len(host.past)) == (0.5, 7, 1)
        assert host.disks == (DiskUsage(path="/data", used_bytes=1, free_bytes=3),)
        assert (service.past, service.disks, len(readings)) == ((), (), 2)

    asyncio.run(ask_thrice())


def test_nodes_are_summed_by_period() -> None:
    points = [UsagePoint(at_seconds=at, cpu_cores=1, memory_bytes=2, requests=3, errors=4) for at in (60, 30, 60)]
    assert totals.totals_by_time(points) == [
        points[1],
        UsagePoint(at_seconds=60, cpu_cores=2, memory_bytes=4, requests=6, errors=8),
    ]


def test_in_a_large_swarm_the_nodes_with_tasks_are_asked(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(totals, "MAX_NODES_QUERIED", 2)
    swarm = PureSwarm(4)
    for node_id in ("n1", "n2", "n3"):
        swarm.set_availability(node_id, "pause")
    id_ = swarm.create(service_spec())
    swarm.settle()
    service = swarm.service(id_)
    asked, needed = totals.nodes_of_service(swarm.view, service)
    assert ([node.id for node in asked], needed) == (["n4", "n1"], {"n4"})
    routed = replace(service, spec=replace(service.spec, labels={"shoal.https": "a.test"}))
    assert totals.nodes_of_service(swarm.view, routed)[1] == {"n1", "n2", "n3", "n4"}
