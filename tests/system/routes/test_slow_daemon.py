"""A daemon that is held up, or dies, between two of its commands to HAProxy leaves no task without requests."""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from shoal.model.routes import GatewayState, HttpRoute, RouteTarget
from shoal.network.kernel import namespace
from shoal.network.routes.admin_socket import AdminSocket
from shoal.network.routes.place import GatewayPlace
from shoal.network.routes.proxies import Proxies
from tests.waiting import wait_for

pytestmark = pytest.mark.root

# longer than HAProxy waits before it first looks whether to check a new server
HELD_UP_SECONDS = 0.1


def state(*ports: int) -> GatewayState:
    targets = tuple(RouteTarget(task_id="t", address="127.0.0.1", port=port) for port in ports)
    return GatewayState(routes={"a": HttpRoute(host="a", service_id="s", service_name="web", targets=targets)})


@pytest.mark.parametrize("dies", [False, True], ids=["held up", "dies"])
def test_a_task_that_listens_gets_requests(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, dies: bool) -> None:
    run = AdminSocket.run

    def late(self, command) -> None:
        if command.text.startswith("enable health"):
            time.sleep(HELD_UP_SECONDS)
            monkeypatch.undo()
            if dies:
                raise InterruptedError
        run(self, command)

    def scenario() -> None:
        namespace.enter_new()
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        with contextlib.ExitStack() as stack:
            stack.callback(os.close, here := namespace.open_current())
            stack.enter_context(socket.create_server(("127.0.0.1", 8000)))
            place = GatewayPlace(tmp_path / "gateway", tmp_path / "access.log", "", here, here)
            stack.callback((proxies := Proxies(place)).remove)
            proxies.apply(state())
            monkeypatch.setattr(AdminSocket, "run", late)
            with contextlib.suppress(InterruptedError):
                proxies.apply(state(8000))
            if dies:
                (proxies := Proxies(place)).adopt()
                proxies.apply(state(8000))
            wait_for(lambda: not proxies.traffic(None)[0].silent_task_ids, "the task is up", 10)

    with ThreadPoolExecutor(1) as thread:
        thread.submit(scenario).result()
