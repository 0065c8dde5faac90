from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from shoal.agent import runner as runner_module
from shoal.agent.runner import TaskRunner
from shoal.engine.protocol import PullProgress, RegistryCredentials
from shoal.errors import NotFound
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import replace
from shoal.model.containers.container import Container, Health, HealthStatus
from shoal.model.containers.spec import HealthConfig, ReferenceFileTarget, SecretReference
from shoal.model.messages import Assignments
from shoal.model.netstate import Sandbox, SandboxRequest
from shoal.model.objects import Secret
from shoal.model.specs import SecretSpec
from shoal.model.states import TaskState
from tests.unit.agent.bench import Bench, revision, task

S = TaskState


def run(body: Callable[[Bench], Awaitable[None]]) -> None:
    async def main() -> None:
        await body(Bench())

    asyncio.run(main())


def test_a_task_runs_and_ends_with_its_exit_code() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner()
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.RUNNING)
        assert bench.seen == [S.ACCEPTED, S.PREPARING, S.READY, S.STARTING, S.RUNNING]
        assert set(bench.network.attached) == {"t1"}
        assert runner.status.container is not None
        bench.engine.finish(runner.status.container.container_id, 7)
        await running
        assert (runner.status.state, runner.status.err) == (S.FAILED, "task: non-zero exit (7)")
        assert runner.status.container.exit_code == 7
        assert bench.network.attached == {}, "its network is given back"
        assert len(bench.engine.list()) == 1, "its container stays for its log"
        await runner.remove()
        assert bench.engine.list() == ()

    run(body)


def test_host_gateway_is_the_address_of_the_node() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner(hosts=("host-gateway host.docker.internal", "10.0.0.9 db"))
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.RUNNING)
        assert bench.engine.list()[0].config.hosts == ("172.18.0.1 host.docker.internal", "10.0.0.9 db")
        await cancel_and_wait(running)

    run(body)


@pytest.mark.parametrize(("allowed", "state"), [((), S.REJECTED), (("host-pid",), S.RUNNING), (None, S.RUNNING)])
def test_forbidden_privileges_reject_the_task(allowed: tuple[str, ...] | None, state: TaskState) -> None:
    async def body(bench: Bench) -> None:
        made_from = revision()
        made_from = replace(made_from, spec=replace(made_from.spec, labels={"shoal.pid-mode": "host"}))
        runner = TaskRunner(bench.parts, task(), made_from, bench._note, bench._remembered)
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.PREPARING)
        for _ in range(20):
            await asyncio.sleep(0)
        assert runner.status.state == S.PREPARING, "a manager's word is waited for"
        bench.parts.policy.handle(allowed)
        await bench.until(lambda: runner.status.state >= S.RUNNING)
        assert runner.status.state == state
        assert ("service label shoal.pid-mode: this swarm does not allow it" in runner.status.err) == (allowed == ())
        await cancel_and_wait(running)

    run(body)


def test_a_clean_exit_is_complete() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner()
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.RUNNING)
        bench.engine.finish(bench.engine.list()[0].id, 0)
        await running
        assert (runner.status.state, runner.status.message, runner.status.err) == (S.COMPLETE, "finished", "")

    run(body)


def test_ready_task_is_prepared_but_not_started() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner(task(desired_state=S.READY))
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.READY)
        assert bench.engine.list()[0].state.status == "created"
        runner.desire(S.RUNNING)
        await bench.until(lambda: runner.status.state == S.RUNNING)
        runner.desire(S.READY)
        assert runner.task.desired_state == S.RUNNING, "what is desired is never lowered"
        runner.desire(S.SHUTDOWN)
        await running
        assert runner.status.state == S.SHUTDOWN

    run(body)


def test_few_tasks_start_at_once() -> None:
    async def body(bench: Bench) -> None:
        bench.parts.start_permits = asyncio.Semaphore(2)
        opened = asyncio.Event()
        start = bench.engine.start

        async def slow_start(container: str) -> Container:
            await opened.wait()
            return await start(container)

        bench.engine.start = slow_start  # type: ignore[method-assign]
        # these are prepared for later, and don't keep others waiting
        prepared = [bench.runner(task(f"p{number}", desired_state=S.READY)) for number in range(3)]
        tasks = [asyncio.create_task(runner.run()) for runner in prepared]
        await bench.until(lambda: all(runner.status.state == S.READY for runner in prepared))
        runners = [bench.runner(task(f"t{number}", slot=number)) for number in range(5)]
        tasks += [asyncio.create_task(runner.run()) for runner in runners]
        await bench.until(lambda: sum(runner.status.state == S.STARTING for runner in runners) == 2)
        for _ in range(50):
            await asyncio.sleep(0)
        assert len(bench.network.attached) == 3 + 2

        # one that waits for its turn can be stopped
        runners[4].desire(S.SHUTDOWN)
        await bench.until(lambda: runners[4].status.state == S.SHUTDOWN)
        opened.set()
        await bench.until(lambda: all(runner.status.state == S.RUNNING for runner in runners[:4]))
        await cancel_and_wait(*tasks)

    run(body)


def test_missing_image_rejects_the_task() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner(image="nosuch")
        await runner.run()
        assert runner.status.state == S.REJECTED
        assert runner.status.err.startswith("No such image: nosuch: pull access denied for nosuch")
        assert bench.network.attached == {}

    run(body)


def test_rejected_start_fails_the_task() -> None:
    async def body(bench: Bench) -> None:
        bench.engine.refuse_start = "exec: no such file"
        runner = bench.runner()
        await runner.run()
        assert (runner.status.state, runner.status.err) == (S.FAILED, "exec: no such file")
        assert bench.network.attached == {}

    run(body)


def test_task_can_be_stopped_during_a_pull() -> None:
    async def body(bench: Bench) -> None:
        pulling = asyncio.Event()

        async def slow(_reference: str, _credentials: RegistryCredentials | None = None) -> AsyncIterator[PullProgress]:
            pulling.set()
            await asyncio.Event().wait()
            yield PullProgress(status="")

        bench.engine.images.pull = slow  # type: ignore[method-assign,assignment]
        runner = bench.runner(image="nosuch")
        running = asyncio.create_task(runner.run())
        await pulling.wait()
        runner.desire(S.SHUTDOWN)
        await asyncio.wait_for(running, 5)
        assert runner.status.state == S.SHUTDOWN
        assert bench.engine.list() == ()
        await cancel_and_wait(*(bench.parts.images._pulls.values()))

    run(body)


def test_transient_errors_are_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(runner_module, "RETRY_FIRST_SECONDS", 0.001)

    async def body(bench: Bench) -> None:
        attach, failures = bench.network.attach, [OSError(28, "No space left on device"), OSError(5, "again")]

        async def attach_later(request: SandboxRequest) -> Sandbox:
            if failures:
                raise failures.pop()
            return await attach(request)

        bench.network.attach = attach_later  # type: ignore[method-assign]
        runner = bench.runner()
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.RUNNING)
        assert (failures, runner.status.err) == ([], "")
        assert len(bench.engine.list()) == 1
        await cancel_and_wait(running)

    run(body)


def test_restarted_daemon_adopts_running_tasks() -> None:
    async def body(bench: Bench) -> None:
        first = bench.runner()
        running = asyncio.create_task(first.run())
        await bench.until(lambda: first.status.state == S.RUNNING)
        await cancel_and_wait(running)
        container = bench.engine.list()[0]
        assert container.state.status == "running", "a daemon that stops lets containers run"
        # the last recorded status may be older than the actual state
        for state in (S.PREPARING, S.STARTING, S.RUNNING):
            known = task(status=first.status.__class__(state=state))
            second = bench.runner(known)
            running = asyncio.create_task(second.run())
            await bench.until(lambda second=second: second.status.state == S.RUNNING)  # type: ignore[misc]
            assert [each.id for each in bench.engine.list()] == [container.id]
            await cancel_and_wait(running)

    run(body)


def test_network_is_recreated_after_a_power_failure() -> None:
    async def body(bench: Bench) -> None:
        first = bench.runner(task(desired_state=S.READY))
        running = asyncio.create_task(first.run())
        await bench.until(lambda: first.status.state == S.READY)
        await cancel_and_wait(running)
        bench.network.attached.clear()
        second = bench.runner(first.task)
        second.desire(S.RUNNING)
        running = asyncio.create_task(second.run())
        await bench.until(lambda: second.status.state == S.RUNNING)
        assert set(bench.network.attached) == {first.task.id}
        assert len(bench.engine.list()) == 1
        await cancel_and_wait(running)

    run(body)


def test_exit_during_daemon_downtime_is_reported() -> None:
    async def body(bench: Bench) -> None:
        first = bench.runner()
        running = asyncio.create_task(first.run())
        await bench.until(lambda: first.status.state == S.RUNNING)
        await cancel_and_wait(running)
        bench.engine.finish(bench.engine.list()[0].id, 3)
        second = bench.runner(first.task)
        await second.run()
        assert (second.status.state, second.status.err) == (S.FAILED, "task: non-zero exit (3)")

    run(body)


def test_removed_container_is_reported() -> None:
    async def body(bench: Bench) -> None:
        first = bench.runner()
        running = asyncio.create_task(first.run())
        await bench.until(lambda: first.status.state == S.RUNNING)
        await cancel_and_wait(running)
        await bench.engine.remove(bench.engine.list()[0].id, force=True)
        second = bench.runner(first.task)
        await second.run()
        assert (second.status.state, second.status.err) == (S.FAILED, "the task's container no longer exists")

    run(body)


@pytest.mark.parametrize("at", ["stop", "wait"])
def test_container_may_be_removed_while_its_task_stops(at: str, monkeypatch: pytest.MonkeyPatch) -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner()
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.RUNNING)

        async def gone(*_: object, **_options: object) -> None:
            await bench.engine.remove(bench.engine.list()[0].id, force=True)
            raise NotFound("No such container")

        monkeypatch.setattr(bench.engine, at, gone)
        runner.desire(S.SHUTDOWN)
        await running
        assert (runner.status.state, bench.errors) == (S.SHUTDOWN, [])
        assert bench.network.attached == {}

    run(body)


CHECKED = HealthConfig(test=("CMD", "true"))


def test_task_with_health_check_is_running_once_healthy() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner(healthcheck=CHECKED)
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.STARTING and bool(runner.status.container.pid))
        container = bench.engine.list()[0]
        bench.engine.set_health(container.id, Health(status=HealthStatus.HEALTHY))
        await bench.until(lambda: runner.status.state == S.RUNNING)
        bench.engine.set_health(container.id, Health(status=HealthStatus.UNHEALTHY))
        await running
        # the fake container exits with 0 when stopped; that it was unhealthy takes precedence
        assert (runner.status.state, runner.status.err) == (S.FAILED, "task: dockerexec: unhealthy container")
        assert bench.engine.get(container.id).state.status == "exited"

    run(body)


def test_task_that_never_becomes_healthy_fails() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner(healthcheck=CHECKED)
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.STARTING and bool(bench.engine.list()[0].state.health))
        bench.engine.set_health(bench.engine.list()[0].id, Health(status=HealthStatus.UNHEALTHY))
        await running
        assert runner.status.state == S.FAILED
        assert S.RUNNING not in bench.seen

    run(body)


@pytest.mark.parametrize(("code", "state", "err"), [(0, S.COMPLETE, ""), (3, S.FAILED, "task: non-zero exit (3)")])
def test_a_task_may_end_before_its_first_check(code: int, state: TaskState, err: str) -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner(healthcheck=CHECKED)
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.STARTING and bool(bench.engine.list()[0].state.health))
        bench.engine.finish(bench.engine.list()[0].id, code)
        await running
        assert (runner.status.state, runner.status.err) == (state, err)

    run(body)


def test_task_can_be_stopped_during_health_checks() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner(healthcheck=CHECKED)
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.STARTING and bool(bench.engine.list()[0].state.health))
        runner.desire(S.SHUTDOWN)
        await running
        assert runner.status.state == S.SHUTDOWN

    run(body)


SECRET = SecretReference(secret_id="x", secret_name="db", file=ReferenceFileTarget(name="db", mode=0o400))


def test_missing_secret_rejects_the_task_after_contact_with_a_manager() -> None:
    async def body(bench: Bench) -> None:
        runner = bench.runner(secrets=(SECRET,))
        running = asyncio.create_task(runner.run())
        await bench.until(lambda: runner.status.state == S.PREPARING)
        assert bench.engine.list() == (), "a daemon that has just started waits for a manager"
        bench.parts.payloads.handle(Assignments(sequence=1, complete=True))
        await running
        assert runner.status.state == S.REJECTED
        assert runner.status.err.startswith("secret db (x) not found")

    run(body)


def test_secret_reaches_the_container_but_not_the_database(tmp_path: Path) -> None:
    async def body(bench: Bench) -> None:
        worker, database = bench.worker(tmp_path)
        secret = Secret(id="x", spec=SecretSpec(name="db", data=b"geheim-4711"))
        given = Assignments(
            sequence=1, complete=True, tasks=(task(),), revisions=(revision(secrets=(SECRET,)),), secrets=(secret,)
        )
        worker.handle(given)
        await bench.until(lambda: bool(bench.engine.list()))
        (file,) = bench.engine.list()[0].config.files
        assert (file.path, file.content, file.mode) == ("/run/secrets/db", b"geheim-4711", 0o400)
        await database.written()
        worker.handle(Assignments(sequence=2, removed_task_ids=("t1",), removed_secret_ids=("x",)))
        assert bench.parts.payloads.held.secrets == {}
        await worker.stop()
        database.close()
        assert b"geheim" not in b"".join(path.read_bytes() for path in tmp_path.iterdir())

    run(body)
