"""Starts that hang don't keep a node's other tasks from starting. Time is virtual."""

from __future__ import annotations

import asyncio

from shoal.lib.supervise import cancel_and_wait
from shoal.model.states import TaskState
from tests.unit.agent.bench import Bench, task
from tests.unit.manager.test_nothing_forgotten import run


def test_a_start_that_hangs_gives_up_its_turn() -> None:
    async def main() -> None:
        bench, started = Bench(), asyncio.Event()
        bench.parts.start_permits = asyncio.Semaphore(1)
        start = bench.engine.start

        async def start_or_hang(container: str):
            if bench.engine.get(container).config.name.endswith("hangs"):
                await asyncio.Event().wait()
            started.set()
            return await start(container)

        bench.engine.start = start_or_hang
        hanging, other = bench.runner(task("hangs")), bench.runner(task("other", slot=2))
        running = [asyncio.create_task(hanging.run())]
        await bench.until(lambda: hanging.status.state == TaskState.STARTING)
        running.append(asyncio.create_task(other.run()))
        async with asyncio.timeout(60):
            await started.wait()
        await cancel_and_wait(*running)

    run(main)
