"""A task whose health check fails at first, or has only passed an early one."""

import asyncio

import pytest

from shoal.agent.runner import TaskRunner
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import replace
from shoal.model.containers.container import Health, HealthStatus
from shoal.model.states import TaskState
from tests.unit.agent.bench import Bench, revision, task
from tests.unit.agent.test_runner import CHECKED, run


async def report(bench: Bench, health: Health) -> None:
    await bench.until(lambda: any(each.state.health for each in bench.engine.list()))
    bench.engine.set_health(bench.engine.list()[0].id, health)


@pytest.mark.parametrize(("deadline", "state"), [("10m", TaskState.RUNNING), ("1ns", TaskState.FAILED)])
def test_a_migration_may_last_until_the_progress_deadline(deadline: str, state: TaskState) -> None:
    async def body(bench: Bench) -> None:
        made = revision(healthcheck=CHECKED)
        made = replace(made, spec=replace(made.spec, labels={"shoal.update.progress-deadline": deadline}))
        runner = TaskRunner(bench.parts, task(follows_compose=True), made, bench._note, bench._remembered)
        running = asyncio.create_task(runner.run())
        await report(bench, Health(status=HealthStatus.UNHEALTHY))
        await bench.until(lambda: any("keeps failing its health check" in each for each in bench.errors))
        if state == TaskState.RUNNING:
            await report(bench, Health(status=HealthStatus.HEALTHY, is_provisional=True))
        await bench.until(lambda: runner.status.state == state)
        assert (runner.status.wait, runner.status.is_provisional) == (None, False)
        await cancel_and_wait(running)

    run(body)


def test_another_task_is_provisional_until_a_regular_check_succeeds() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner(healthcheck=CHECKED)
        running = asyncio.create_task(runner.run())
        await report(bench, Health(status=HealthStatus.HEALTHY, is_provisional=True))
        await bench.until(lambda: runner.status.state == TaskState.RUNNING)
        assert runner.status.is_provisional
        await report(bench, Health(status=HealthStatus.HEALTHY))
        await bench.until(lambda: not runner.status.is_provisional)
        await cancel_and_wait(running)

    run(body)
