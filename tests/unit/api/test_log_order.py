"""Merging the logs of several containers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from shoal.api.log_order import Batch, SourceOrder, merge_by_time, resume_after
from shoal.model.containers.container import LogLine, LogOptions
from shoal.model.objects import Task
from shoal.model.states import TaskState
from tests.doubles.http import Api, run_api
from tests.unit.api.test_endpoints import add_task, create


async def _in_batches(times: tuple[int, ...], size: int) -> AsyncIterator[Batch]:
    order = SourceOrder()
    for start in range(0, len(times), size):
        part = times[start : start + size]
        yield order.batch(part, [b"%d " % time for time in part])


async def _merge(size: int, *sources: tuple[int, ...]) -> list[int]:
    merged = merge_by_time(_in_batches(times, size) for times in sources)
    return [int(word) async for lines in merged for word in lines.split()]


@pytest.mark.parametrize("size", [1, 2, 3, 9])
@pytest.mark.parametrize(
    ("sources", "expected"),
    [
        ((), []),
        (((),), []),
        (((1, 4, 7), (2, 5), (), (3, 6, 8, 9)), [1, 2, 3, 4, 5, 6, 7, 8, 9]),
        # the first clock was set back after 50: the source keeps its order and delays no other
        (((10, 50, 20, 60), (15, 40, 55)), [10, 15, 40, 50, 20, 55, 60]),
    ],
)
def test_merge_by_time(sources: tuple[tuple[int, ...], ...], expected: list[int], size: int) -> None:
    assert asyncio.run(_merge(size, *sources)) == expected


SECOND_NS = 1_000_000_000


@pytest.mark.parametrize(
    ("last_ns", "expected"),
    [
        (None, LogOptions(since_ns=3, tail=5)),
        (0, LogOptions(since_ns=3)),
        (100 * SECOND_NS, LogOptions(since_ns=100 * SECOND_NS + 1)),
        (101 * SECOND_NS, LogOptions(since_ns=101 * SECOND_NS + 1)),
        (4000 * SECOND_NS, LogOptions(since_ns=3, tail=0)),
    ],
)
def test_resume_after(last_ns: int | None, expected: LogOptions) -> None:
    assert resume_after(LogOptions(since_ns=3, tail=5), last_ns, 100 * SECOND_NS) == expected


def _line(at_ns: int) -> LogLine:
    return LogLine(stream="stdout", at_ns=at_ns, data=f"{at_ns}\n".encode())


class Logs:
    """Logs of tasks that can be extended while they are followed."""

    def __init__(self, **lines: tuple[int, ...]) -> None:
        self._lines = lines
        self.said: asyncio.Queue[int] = asyncio.Queue()

    async def __call__(self, task: Task, options: LogOptions) -> AsyncIterator[list[LogLine]]:
        chosen = [at_ns for at_ns in self._lines[task.id] if at_ns >= options.since_ns]
        for at_ns in chosen[-options.tail :] if options.tail else chosen if options.tail is None else ():
            yield [_line(at_ns)]
        while options.follow and task.status.state == TaskState.RUNNING:
            yield [_line(await self.said.get())]


def test_lines_of_all_tasks_are_sorted_by_time(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(api: Api) -> None:
        id_ = await create(api)
        # more tasks than log streams are opened at the same time
        tasks = {f"t{number}": tuple(range(number + 1, 1000, 80)) for number in range(80)}
        for task_id in tasks:
            await add_task(api, id_, task_id, TaskState.COMPLETE if task_id != "t7" else TaskState.RUNNING)
        logs = Logs(**tasks)
        monkeypatch.setattr(api.daemon, "task_logs", logs)
        path = f"/services/{id_}/logs?stdout=1"
        every = sorted(at_ns for times in tasks.values() for at_ns in times)
        last = sorted(at_ns for times in tasks.values() for at_ns in times[-2:])
        for query, expected in (("", every), ("&tail=2", last), ("&since=0.000000500", [t for t in every if t >= 500])):
            body = (await api.call("GET", path + query)).body
            assert _times(body) == expected
        async with api.session.get(f"http://docker{path}&follow=1") as response:
            got = await response.content.readexactly(len((await api.call("GET", path)).body))
            assert _times(got) == every
            logs.said.put_nowait(5000)
            assert _times(await response.content.readexactly(8 + len("5000\n"))) == [5000]

    run_api(test)


def _times(body: bytes) -> list[int]:
    times = []
    while body:
        length = int.from_bytes(body[4:8], "big")
        times.append(int(body[8 : 8 + length]))
        body = body[8 + length :]
    return times
