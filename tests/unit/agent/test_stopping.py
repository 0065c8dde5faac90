"""A node starts no task while the one before it in its slot is stopping, whatever managers think of that one."""

from __future__ import annotations

import asyncio

import pytest

from shoal.model.base import replace
from shoal.model.containers.spec import Driver, Mount, VolumeOptions
from shoal.model.containers.volume import VolumeRequest
from shoal.model.messages import Assignments
from shoal.model.specs import UpdateConfig
from shoal.model.states import TaskState
from tests.unit.agent.bench import revision, task
from tests.unit.agent.test_worker import run, state_of

S = TaskState
# of a service that was removed and created again
AGAIN = replace(revision(), id="again.1", service_id="again")
CHANGES = {
    "told to stop": {"tasks": (task("old", desired_state=S.SHUTDOWN), task("new"))},
    "about to be told": {"tasks": (task("new"), task("old", is_leaving=True))},
    "forgotten": {"tasks": (task("new", service_id="again"),), "revisions": (AGAIN,), "complete": True},
}


def stop_slowly(bench) -> asyncio.Event:
    may_end, stop = asyncio.Event(), bench.engine.stop

    async def slow_stop(*arguments, **options):
        await may_end.wait()
        await stop(*arguments, **options)

    bench.engine.stop = slow_stop
    return may_end


def is_waiting(worker) -> bool:
    return worker.runner("new").status.message == "waits for web.1.old to stop"


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("daemon_restarts", [False, True])
def test_the_successor_waits(tmp_path, change, daemon_restarts) -> None:
    async def body(bench, worker, database) -> None:
        may_end = stop_slowly(bench)
        worker.handle(Assignments(sequence=1, tasks=(task("old"),), revisions=(revision(),)))
        await bench.until(lambda: state_of(worker, "old") == S.RUNNING)
        worker.handle(Assignments(sequence=2, **CHANGES[change]))
        worker.handle(Assignments(sequence=3, tasks=(task("other", slot=2),)))
        if daemon_restarts:
            await worker.stop()
            await database.written()
            bench.parts.stopping = type(bench.parts.stopping)()
            worker = type(worker)(bench.parts, database)
            worker.start()
        await bench.until(lambda: state_of(worker, "other") == S.RUNNING and is_waiting(worker))
        assert bench.engine.get("web.1.new").state.status == "created"
        worker.handle(Assignments(sequence=4, removed_task_ids=("old",)))
        may_end.set()
        await bench.until(lambda: state_of(worker, "new") == S.RUNNING)
        await worker.stop()

    run(tmp_path, body)


def test_start_first_does_not_wait(tmp_path) -> None:
    async def body(bench, worker, _database) -> None:
        stop_slowly(bench)
        overlapping = replace(
            revision(), spec=replace(revision().spec, update_config=UpdateConfig(order="start-first"))
        )
        worker.handle(Assignments(sequence=1, tasks=(task("old"),), revisions=(overlapping,)))
        await bench.until(lambda: state_of(worker, "old") == S.RUNNING)
        worker.handle(Assignments(sequence=2, **CHANGES["told to stop"]))
        await bench.until(lambda: state_of(worker, "new") == S.RUNNING)

    run(tmp_path, body)


@pytest.mark.parametrize(
    ("code", "reboots", "state", "interrupted"),
    [(137, True, S.FAILED, True), (0, True, S.FAILED, True), (0, False, S.COMPLETE, False)],
)
def test_an_end_while_the_daemon_was_away(tmp_path, code, reboots, state, interrupted) -> None:
    async def body(bench, worker, database) -> None:
        worker.handle(Assignments(sequence=1, tasks=(task("old"),), revisions=(revision(),)))
        await bench.until(lambda: state_of(worker, "old") == S.RUNNING)
        await worker.stop()
        await database.written()
        bench.engine.finish("web.1.old", code)
        if reboots:
            bench.parts.clock.advance(60)
            bench.parts.clock.monotonic = lambda: 10.0
        worker.start()
        await bench.until(lambda: state_of(worker, "old") == state)
        assert worker.runner("old").status.interrupted == interrupted

    run(tmp_path, body)


def test_ignored_options_of_a_volume_are_reported(tmp_path) -> None:
    async def body(bench, worker, _database) -> None:
        await bench.engine.volumes.create(VolumeRequest(name="data"))
        options = VolumeOptions(driver_config=Driver(options={"type": "tmpfs", "device": "tmpfs"}))
        mounts = (Mount(type="volume", source="data", target="/data", volume_options=options),)
        worker.handle(Assignments(sequence=1, tasks=(task(),), revisions=(revision(mounts=mounts),)))
        await bench.until(lambda: state_of(worker, "t1") == S.RUNNING)
        assert "volume data already exists with no options" in worker.runner("t1").status.warning

    run(tmp_path, body)
