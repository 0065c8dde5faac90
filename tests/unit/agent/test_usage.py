"""The last hour of usage: from counters on a node to sums over the swarm."""

import asyncio

import pytest

from shoal.agent.status.usage_journal import UsageJournal
from shoal.agent.usage import UsageRecorder
from shoal.core.pruning.images import DiskUse
from shoal.core.usage import hour, totals
from shoal.core.usage.hour import HOST, Amounts, Hour, Reading
from shoal.core.usage.periods import WEEK_SECONDS, long_point
from shoal.lib.clock import ManualClock
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import replace
from shoal.model.status.usage import DiskUsage, ReadUsage, UsagePoint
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


def test_a_node_measures_when_it_is_asked(tmp_path) -> None:
    clock, readings = ManualClock(), []

    async def read() -> dict:
        readings.append(Amounts(cpu_seconds=len(readings), memory_bytes=7))
        return {(HOST, ""): readings[-1]}

    async def ask_thrice() -> None:
        recorder = UsageRecorder(read, lambda: {"/data": DiskUse(used_bytes=1, free_bytes=3)}, clock, tmp_path)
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


def test_the_hour_and_the_week_outlast_the_daemon(tmp_path) -> None:
    clock = ManualClock()

    async def live(errors: int) -> list[tuple[UsagePoint, ...]]:
        counters, has_read = {("web", "route"): Amounts()}, asyncio.Event()

        async def read() -> dict:
            has_read.set()
            return dict(counters)

        recorder = UsageRecorder(read, dict, clock, tmp_path)
        running = asyncio.create_task(recorder.run())
        await has_read.wait()
        clock.advance(30)
        counters["web", "route"] = Amounts(requests=90, errors=errors, timed=4, timed_seconds=2)
        await cancel_and_wait(running)
        clock.advance(600)
        calls = (ReadUsage(service_id="web", with_past=True, past_seconds=seconds) for seconds in (0, WEEK_SECONDS))
        return [(await recorder.handle(call)).past for call in calls]

    asyncio.run(live(30))
    for past in asyncio.run(live(60)):
        assert [(each.errors, each.response_seconds) for each in past if each.requests] == [(1, 0.5), (2, 0.5)]


def test_the_files_are_limited_and_damage_costs_only_its_periods(tmp_path) -> None:
    def write(*times: int) -> UsageJournal:
        journal = UsageJournal(tmp_path, 300, 900, files_kept=2)
        journal.add(Reading(at, 150, {"web": Amounts(memory_bytes=150 * at), "idle": Amounts()}) for at in times)
        return journal

    write(*range(0, 2101, 150))
    assert sorted(each.name for each in tmp_path.iterdir()) == ["1800", "900"]
    (tmp_path / "900").write_bytes(bytes(100) + (tmp_path / "900").read_bytes()[100:])
    (tmp_path / "1800").write_bytes((tmp_path / "1800").read_bytes() + b"half a record")
    journal = write(2250, 2400)
    points = [long_point(each, "web", 3000) for each in journal.read(0, 3000, "web")]
    assert [(each.at_seconds, each.peak_memory_bytes, each.is_incomplete) for each in points] == [
        (1200, 1350, False), (1500, 1650, False), (1800, 1950, False), (2100, 2250, False), (2400, 2400, True),
    ]  # fmt: skip
    assert [long_point(each, "web", 3000) for each in journal.read(0, 3000)] == points


def test_a_period_without_one_of_the_nodes_is_incomplete() -> None:
    swarm = PureSwarm(3)
    start = swarm.now_ns // 10**9
    points = [UsagePoint(at_seconds=start + at, memory_bytes=1) for at in (-60, 30, 60, 90)]
    past = totals.past_of_service(swarm.view, {"n1": points, "n2": points[2:3], "n3": ()}, ["n1"])
    assert [each.is_incomplete for each in past] == [False, True, False, False]
