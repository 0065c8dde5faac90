"""No spelling of a path avoids a login or an allow list. A real HAProxy on loopback, without a swarm."""

from __future__ import annotations

import contextlib
import itertools
import posixpath
import re
import socket
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from urllib.parse import unquote

import pytest

from shoal.model.routes import HttpRoute, RouteTarget
from shoal.network.routes import configuration, layout
from tests.system.routes.loopback import TRUSTING, running_haproxy

pytestmark = [pytest.mark.root, pytest.mark.ci]

OPEN, LOGIN, ALLOW = {}, {"logins": ()}, {"allowed": ("192.0.2.0/24",)}
ROUTES = {
    ("shop.test", ""): OPEN,
    ("shop.test", "/admin"): LOGIN,
    ("shop.test", "/Admin"): OPEN,
    ("shop.test", "/api/Internal"): ALLOW,
    ("office.test", ""): LOGIN,
    ("office.test", "/hooks"): OPEN,
    ("*.open.test", ""): OPEN,
    ("a.open.test", "/admin"): LOGIN,
    ("*.closed.test", ""): LOGIN,
    ("a.closed.test", "/hooks"): OPEN,
}
Ask = Callable[[str, str], int]


class Echo(StreamRequestHandler):
    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            head = b"".join(itertools.takewhile(bytes.strip, self.rfile))
            self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(head), head))


@contextlib.contextmanager
def running_gateway(directory: Path) -> Iterator[Ask]:
    with contextlib.ExitStack() as stack:
        application = stack.enter_context(ThreadingTCPServer(("127.0.0.1", 0), Echo))
        threading.Thread(target=application.serve_forever).start()
        stack.callback(application.shutdown)
        gateway = stack.enter_context(running_haproxy(directory))
        targets = (RouteTarget(task_id="t", address="127.0.0.1", port=application.server_address[1]),)
        routes = [
            HttpRoute(
                host=host,
                path=path,
                service_id=f"s{number}",
                service_name="s",
                targets=targets,
                wait_ms=30_000,
                **guard,
            )
            for number, ((host, path), guard) in enumerate(ROUTES.items())
        ]
        gateway.apply(routes)

        def ask(host: str, target: str) -> int:
            line = f"GET {target} HTTP/1.1\r\n"
            with TRUSTING.wrap_socket(socket.create_connection(("127.0.0.1", gateway.port), 60)) as channel:
                channel.sendall(f"{line}Host: {host}\r\nConnection: close\r\n\r\n".encode())
                answer = b"".join(iter(channel.recv, b"")).decode()
            status = int(answer.split()[1])
            # HAProxy 3.0 completes an empty path
            assert status != 200 or line in answer.replace(".test/ ", ".test "), "the path is unchanged"
            return status

        yield ask


@pytest.fixture(scope="module")
def ask(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ask]:
    with running_gateway(tmp_path_factory.mktemp("gateway")) as asking:
        yield asking


@pytest.mark.parametrize(
    ("host", "status", "targets"),
    [
        ("shop.test", 401, "//admin /%61dmin/ /./admin /x/../admin /x/%2e%2E/admin /../admin /admin%2Fx /%2561dmin"),
        ("shop.test", 401, r"/\admin /admin\x /x%5C..%5Cadmin /admin;x /;x/admin /x/..;/admin /;a%2Fb/admin /ADMIN"),
        ("shop.test", 401, "/admin%20 /%09admin /admin%00x /admin%3Fx //x/admin /a%2Fb/%2e%2e/admin /x//../admin"),
        ("shop.test", 401, "/x//../../admin /admin/../x //admin/../x /%zz/../admin https://shop.test//admin"),
        ("SHOP.test.:443", 401, "/admin //admin"),
        ("shop.test", 403, "/api//Internal /api/internal /api;v=1/INTERNAL/x"),
        ("shop.test", 400, "admin/ ./admin %2Fadmin /admin/../api/Internal"),
        (
            "shop.test",
            200,
            "/ // /administer /admin.css /x/admin /x//admin /x%2Fadmin /x/../y /100% /?//admin /Admin/x",
        ),
        ("shop.test", 200, f"/fetch/https://a/b%2F..%2Fc;d%2520e%20%23f%5Cg /{'a%2F//' * 1000} https://shop.test"),
        ("office.test", 401, r"/hooks/.. /hooks/%2e%2e/x /hooks/..%2Fx /hooks/..;/x /hooks/..\x /hooks//../x /HOOKS"),
        ("office.test", 200, "/hooks /hooks/a%2Fb /hooks//a /hooks/a/../b /hooks/a;b /hooks/A..B"),
        ("a.open.test", 401, "//admin /Admin"),
        ("b.open.test", 200, "//admin"),
        ("a.closed.test", 401, "/hooks/../x"),
    ],
    ids=lambda value: str(value)[:20],
)
def test_answers(ask: Ask, host: str, status: int, targets: str) -> None:
    assert {each: ask(host, each) for each in targets.split()} == dict.fromkeys(targets.split(), status)


def test_nothing_that_a_file_server_reads_as_the_guarded_path_is_served(ask: Ask) -> None:
    for parts in itertools.product(("/", "%2f", "/..", "/%2e", "/x", "%61dmin"), repeat=4):
        path = "/" + "".join(parts)
        if re.match("/+admin(/|$)", posixpath.normpath(unquote(path))):
            assert ask("shop.test", path) == 401, path


def test_a_path_with_too_many_readings_is_refused(ask: Ask) -> None:
    assert ask("shop.test", f"/%{'25' * 2000}61dmin") == 400


def test_a_process_of_an_earlier_release_still_takes_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(configuration, "SCRIPT", configuration.SCRIPT.replace(layout.LOWER_CASE_MAP, layout.NOTES_MAP))
    with running_gateway(tmp_path) as ask:
        assert (ask("shop.test", "/"), ask("shop.test", "/admin")) == (200, 401)
