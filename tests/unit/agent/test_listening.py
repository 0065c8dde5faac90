from __future__ import annotations

import asyncio
import contextlib
import socket

import pytest

from shoal.agent.runner import TaskRunner
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import replace
from shoal.model.specs import EndpointSpec, PortConfig
from shoal.model.states import TaskState
from shoal.network.kernel import sock_diag
from shoal.network.kernel.netlink import Socket
from tests.unit.agent.bench import Bench, revision, task
from tests.unit.agent.test_runner import run

PORTS = EndpointSpec(ports=(PortConfig(target_port=80), PortConfig(target_port=443)))


@contextlib.asynccontextmanager
async def running(bench: Bench, listening: frozenset[int] | None = frozenset(), **fields):
    bench.network.listening = {} if listening is None else {"t1": listening}
    published = replace(revision(), spec=replace(revision().spec, endpoint_spec=PORTS))
    runner = TaskRunner(bench.parts, task(**fields), published, bench._note, bench._remembered)
    work = asyncio.create_task(runner.run())
    try:
        yield runner
    finally:
        await cancel_and_wait(work)


def test_a_task_is_starting_until_it_listens_on_every_awaited_port():
    async def body(bench):
        async with running(bench, awaited_ports=(80, 443)) as runner:
            await bench.until(lambda: runner.status.message.endswith("port 80, 443"))
            bench.network.listening["t1"] = frozenset({80})
            await bench.until(lambda: runner.status.message.endswith("port 443"))
            assert runner.status.state == TaskState.STARTING
            bench.network.listening["t1"] = frozenset({80, 443})
            await bench.until(lambda: runner.status.state == TaskState.RUNNING)
            assert runner.status.listening_ports == (80, 443)

    run(body)


@pytest.mark.parametrize(
    ("code", "state"), [(3, TaskState.FAILED), (0, TaskState.COMPLETE), (None, TaskState.SHUTDOWN)]
)
def test_the_wait_ends_with_the_task(code, state):
    async def body(bench):
        async with running(bench, awaited_ports=(80,)) as runner:
            await bench.until(lambda: runner.status.message.endswith("port 80"))
            if code is None:
                runner.desire(TaskState.SHUTDOWN)
            else:
                bench.engine.finish(runner.status.container.container_id, code)
            await bench.until(lambda: runner.status.state == state)
            assert TaskState.RUNNING not in bench.seen

    run(body)


@pytest.mark.parametrize("fields", [{}, {"awaited_ports": (80,), "ports_timeout_ns": 1_000_000}])
def test_a_task_that_need_not_wait_runs_and_reports_its_ports_later(fields):
    async def body(bench):
        async with running(bench, **fields) as runner:
            await bench.until(lambda: runner.status.state == TaskState.RUNNING)
            assert runner.status.listening_ports == ()
            bench.network.listening["t1"] = frozenset({80})
            await bench.until(lambda: runner.status.listening_ports == (80,))

    run(body)


def test_a_port_that_was_open_only_for_a_while_is_withdrawn(monkeypatch):
    monkeypatch.setattr("shoal.agent.listening.SERVING_POLL_SECONDS", 0.01)

    async def body(bench):
        async with running(bench, frozenset({80, 443})) as runner:
            await bench.until(lambda: runner.status.state == TaskState.RUNNING)
            assert runner.status.listening_ports == (80, 443)
            bench.network.listening["t1"] = frozenset({80})
            await bench.until(lambda: runner.status.listening_ports == (80,))

    run(body)


def test_a_port_that_has_served_stays_expected_when_it_closes(monkeypatch):
    monkeypatch.setattr("shoal.agent.listening.LASTING_SECONDS", 0)

    async def body(bench):
        async with running(bench, frozenset({80})) as runner:
            await bench.until(lambda: runner.status.state == TaskState.RUNNING)
            bench.network.listening["t1"] = frozenset({443})
            await bench.until(lambda: 443 in runner.status.listening_ports)
            assert runner.status.listening_ports == (80, 443)

    run(body)


def test_a_node_that_cannot_read_ports_holds_no_task_back():
    async def body(bench):
        async with running(bench, None, awaited_ports=(80,)) as runner:
            await bench.until(lambda: runner.status.state == TaskState.RUNNING)
            assert runner.status.listening_ports is None

    run(body)


@pytest.mark.parametrize(
    ("address", "is_dual_stack", "found"),
    [
        ("127.0.0.1", False, ["127.0.0.1"]),
        ("::", True, ["0.0.0.0"]),
        ("::", False, []),
        ("::ffff:127.0.0.1", True, ["127.0.0.1"]),
    ],
)
def test_the_kernel_says_where_clients_of_ipv4_are_accepted(address, is_dual_stack, found):
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with (
        socket.create_server((address, 0), family=family, dualstack_ipv6=is_dual_stack) as server,
        contextlib.closing(Socket(sock_diag.SOCK_DIAG)) as channel,
    ):
        assert [str(at) for at, port in sock_diag.listeners(channel) if port == server.getsockname()[1]] == found
