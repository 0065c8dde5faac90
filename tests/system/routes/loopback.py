"""A real HAProxy on loopback, which serves what labels say without a swarm, and servers to put behind it."""

from __future__ import annotations

import contextlib
import gzip
import http.client
import json
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Collection, Iterable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

from shoal.ca.web_certificates import stand_in_bundle
from shoal.core.dispatch.routes import routes_of
from shoal.model.actions import Create
from shoal.model.base import replace
from shoal.model.objects import Config, Secret
from shoal.model.route_steps import ForwardAuth
from shoal.model.routes import GatewayState, HttpRoute
from shoal.model.specs import ConfigSpec, SecretSpec
from shoal.network.routes import configuration, layout
from shoal.network.routes.generation import Generation, GenerationRecord
from shoal.network.routes.place import find_haproxy
from shoal.network.routes.proxies import NOBODY
from shoal.network.routes.supervisor import CONFIGURATION_FILES, serve_passwords
from tests.doubles.releasing import ReleasingSwarm
from tests.doubles.swarm import service_spec
from tests.waiting import wait_for

TRUSTING = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TRUSTING.check_hostname, TRUSTING.verify_mode = False, ssl.CERT_NONE
PAGE = "<p>Back soon; 100% \u2713 %[src]</p>\n".encode() * 900


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def seen(self) -> dict:
        """What the application got."""
        assert self.status == 200, self
        return json.loads(gzip.decompress(self.body) if self.headers["content-encoding"] else self.body)


def send(port: int, address: str, headers: dict | None = None, method: str = "GET", body=None) -> Response:
    host, _, path = address.partition("/")
    with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", port, context=TRUSTING, timeout=60)) as client:
        # a refusal may come before all of the body is sent
        with contextlib.suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            client.request(method, f"/{path}", body, {"Host": host} | (headers or {}))
        response = client.getresponse()
        return Response(response.status, response.headers, response.read())


def routes_for(services: dict[str, dict[str, str]]) -> list[HttpRoute]:
    """Return what a leader makes of services' labels, with two tasks each on loopback."""
    swarm = ReleasingSwarm()
    swarm.apply(Create(object=Secret(id="users", spec=SecretSpec(name="users", data=b"ann:secret"))))
    swarm.apply(Create(object=Config(id="page", spec=ConfigSpec(name="page", data=PAGE))))
    for name, labels in services.items():
        swarm.launch(replace(service_spec(name, 2), labels=labels))
    return [
        replace(
            route,
            targets=tuple(replace(each, address=f"127.0.0.{n}") for n, each in enumerate(route.targets, 1)),
            steps=tuple(
                replace(each, addresses=("127.0.0.1",)) if isinstance(each, ForwardAuth) and each.addresses else each
                for each in route.steps
            ),
        )
        for service in swarm.view.services()
        for route in routes_of(swarm.view, service)
    ]


class Gateway(NamedTuple):
    generation: Generation
    port: int
    plain_port: int

    def apply(self, routes: Iterable[HttpRoute], trusted_proxies: tuple[str, ...] = ()) -> None:
        state = GatewayState(routes={each.address: each for each in routes}, trusted_proxies=trusted_proxies)
        assert all(map(layout.is_safe, state.routes.values()))
        self.generation.apply(state, list(map(layout.key_of, state.routes.values())))


@contextlib.contextmanager
def running_haproxy(directory: Path, routes: Collection[HttpRoute] = (), **options) -> Iterator[Gateway]:
    with socket.create_server(("127.0.0.1", 0)) as plain, socket.create_server(("127.0.0.1", 0)) as secure:
        generation = Generation(directory, GenerationRecord(build="", slots=layout.new_slots(100)), {})
        fixed_part = configuration.render_fixed_part([plain.fileno()], [secure.fileno()], NOBODY, NOBODY)
        generation.write_fixed_files(fixed_part, stand_in_bundle(time.time_ns()))
        generation.write_files(
            GatewayState(routes={each.address: each for each in routes}), [*map(layout.key_of, routes)]
        )
        # a socket's path must be short
        with contextlib.chdir(directory):
            serve_passwords(".")
        command = (find_haproxy(), "--", *CONFIGURATION_FILES)
        with running(*command, cwd=directory, pass_fds=(plain.fileno(), secure.fileno()), **options) as process:

            def is_up() -> bool:
                assert process.poll() is None
                with contextlib.suppress(OSError):
                    return bool(generation.facts())
                return False

            wait_for(is_up, "HAProxy runs")
            yield Gateway(generation, secure.getsockname()[1], plain.getsockname()[1])


@contextlib.contextmanager
def running(*command: object, port: int = 0, **options) -> Iterator[subprocess.Popen]:
    """Run a program; with a `port`, wait until it listens there."""

    def listens() -> bool:
        assert process.poll() is None
        with socket.socket() as probe:
            return not probe.connect_ex(("127.0.0.1", port))

    with subprocess.Popen(list(map(str, command)), **options) as process:
        try:
            wait_for(lambda: not port or listens(), f"{command[0]} listens", 120)
            yield process
        finally:
            process.kill()


class Application(BaseHTTPRequestHandler):
    """Describes each request. At /verify, it is an authentication service that decides by the cookie."""

    protocol_version = "HTTP/1.1"

    def handle(self) -> None:
        # checks connect without a request, and bodies are cut off
        with contextlib.suppress(OSError, ValueError):
            super().handle()

    def answer(self) -> None:
        size = len(self.rfile.read(int(self.headers.get("content-length", 0))))
        while "transfer-encoding" in self.headers and (
            chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[2:]
        ):
            size += len(chunk)
        seen = {name.lower(): ", ".join(self.headers.get_all(name)) for name in self.headers}
        task, port = self.connection.getsockname()
        facts = {"method": self.command, "path": self.path, "bytes": size, "headers": seen, "task": task, "port": port}
        kind = "text/event-stream" if self.path == "/events" else "application/json"
        status, headers, body = 200, {"X-Powered-By": "app"}, json.dumps(facts).encode().ljust(2000)
        if self.path == "/verify":
            if seen.get("cookie") == "crash":
                raise ConnectionAbortedError
            back = "{x-forwarded-method},{x-forwarded-proto}://{x-forwarded-host}{x-forwarded-uri}".format_map(seen)
            status, headers, body = {
                "ann": (200, {"Remote-User": "ann", "X-Other": "1", "Set-Cookie": "fresh=1"}, b""),
                "guest": (200, {"X-authentik-username": "guest", "X-Vouch-User": "guest"}, b""),
                "bob": (403, {}, b"not for bob"),
            }.get(
                seen.get("cookie"), (302, {"Location": f"https://login.test/?{back}", "Set-Cookie": "state=1"}, b"go")
            )
        self.send_response_only(status)
        for name, value in (headers | {"Content-Type": kind, "Content-Length": len(body)}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def do_PUT(self) -> None:
        """Return each chunk of the request as soon as it arrives."""
        self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
        while size := int(self.rfile.readline(), 16):
            self.wfile.write(b"%x\r\n%s" % (size, self.rfile.read(size + 2)))

    do_GET = do_POST = do_OPTIONS = answer  # noqa: N815


@contextlib.contextmanager
def running_application(certificate: Path | None = None) -> Iterator[int]:
    """Yield the port of two tasks."""
    with contextlib.ExitStack() as stack:
        port = 0
        for address in ("127.0.0.1", "127.0.0.2"):
            server = stack.enter_context(ThreadingHTTPServer((address, port), Application))
            server.socket.listen(128)
            port = server.server_address[1]
            if certificate is not None:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                context.load_cert_chain(certificate)
                server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
            threading.Thread(target=server.serve_forever, args=(0.05,)).start()
            stack.callback(server.shutdown)
        yield port
