"""A real HAProxy ends the event streams of a stopping task, and no other response."""

from __future__ import annotations

import contextlib
import http.client
import socketserver
import threading

import pytest

from shoal.model.base import replace
from tests.system.routes.loopback import TRUSTING, routes_for, running_haproxy
from tests.waiting import wait_for

TYPES = {b"/events": b"Text/Event-Stream; charset=utf-8", b"/export": b"text/csv"}


class Task(socketserver.StreamRequestHandler):
    """Begins a response, and ends it when the test allows that. An event stream never ends."""

    def handle(self) -> None:
        if not (line := self.rfile.readline()):
            return
        path = line.split()[1]
        head = b"HTTP/1.1 200 OK\r\nConnection: close\r\nTransfer-Encoding: chunked\r\nContent-Type: %s\r\n\r\n"
        self.wfile.write(head % TYPES[path] + b"6\r\nfirst\n\r\n")
        if path == b"/export":
            self.server.may_finish.wait(60)
            self.wfile.write(b"5\r\nlast\n\r\n0\r\n\r\n")
        with contextlib.suppress(OSError):
            self.rfile.read()
        self.server.closed.append(path)


@pytest.fixture
def task():
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Task) as server:
        server.daemon_threads, server.may_finish, server.closed = True, threading.Event(), []
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("compresses", ["false", "true"])
def test_an_event_stream_ends_once_it_is_all_that_holds_a_stopping_task(tmp_path, task, compresses) -> None:
    labels = {"shoal.https": "a.test", "shoal.https.port": str(task.server_address[1])}
    (route,) = routes_for({"web": labels | {"shoal.https.compress": compresses}})
    route = replace(route, targets=route.targets[:1])
    with running_haproxy(tmp_path) as gateway, contextlib.ExitStack() as stack:

        def begin(path: str) -> http.client.HTTPResponse:
            client = http.client.HTTPSConnection("127.0.0.1", gateway.port, context=TRUSTING, timeout=60)
            stack.callback(client.close)
            # without `Accept`, as many clients of such streams
            client.request("GET", path, headers={"Host": "a.test"})
            response = client.getresponse()
            assert response.read(6) == b"first\n"
            return response

        def in_progress_after_ending() -> int:
            gateway.generation.end_streams([route.service_id])
            return gateway.generation.traffic(None)[0].in_progress

        gateway.apply([route])
        events = begin("/events")
        assert in_progress_after_ending() == 1, "its task still serves"
        export = begin("/export")
        gateway.apply([replace(route, targets=())])
        assert in_progress_after_ending() == 2
        task.may_finish.set()
        assert export.read() == b"last\n"
        wait_for(lambda: not in_progress_after_ending() and b"/events" in task.closed, "the stream has ended")
        with pytest.raises(http.client.IncompleteRead):
            events.read()
