"""A request that a task may have got is never sent again: its client gets an answer, or a 502 that is logged."""

from __future__ import annotations

import contextlib
import socket
import socketserver
import ssl
import struct
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path

import h2.connection
import msgspec
import pytest

from shoal.model.routes import LoggedRequest
from shoal.network.routes.request_log import FAILED_LOG, Sampler, log_of, unwrapped
from tests.system.dashboard.browser import open_browser
from tests.system.routes.loopback import Gateway, routes_for, running_haproxy
from tests.waiting import wait_for

pytestmark = [pytest.mark.root, pytest.mark.ci]

RESET_ON_CLOSE = (socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
LAST_WORDS = {
    "/closes": b"",
    "/resets": b"",
    "/hints": b"HTTP/1.1 103 Early Hints\r\nLink: </style.css>\r\n\r\n",
    "/stammers": b"HTTP/1.1 200 OK\r\nConten",
}
OPTIONS = [{}, {"log": "true", "compress": "true", "max-body": "1m", "response-header.X-A": "1"}]


class Task(socketserver.StreamRequestHandler):
    """Keeps its connections, and ends one at the paths of `LAST_WORDS`. At /waits, it answers when it is told to."""

    def handle(self) -> None:
        with contextlib.suppress(OSError):
            while (line := self.rfile.readline()) and self._answer(line.split()[1].decode()):
                pass

    def _answer(self, path: str) -> bool:
        headers = dict(line.lower().split(b":", 1) for line in iter(self.rfile.readline, b"\r\n"))
        self.server.paths.append(path)
        if path == "/abandons":
            return False
        self.rfile.read(int(headers.get(b"content-length", 0)))
        path = path.partition(";")[0]
        if path == "/waits":
            self.server.may_answer.wait()
        if path == "/breaks-off":
            self.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n")
            self.server.may_answer.wait()
            return False
        if path == "/resets":
            self.connection.setsockopt(*RESET_ON_CLOSE)
            self.rfile.close()
            self.connection.close()
        elif path in LAST_WORDS:
            self.wfile.write(LAST_WORDS[path])
        else:
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nContent-Length: 2\r\n\r\nok")
        return path not in LAST_WORDS


class Site:
    def __init__(self, gateway: Gateway, task: socketserver.TCPServer, output: Path) -> None:
        self.gateway, self.task, self.output = gateway, task, output

    def serve(self, options: dict[str, str], host: str = "a.test") -> None:
        options = options | {"port": str(self.task.server_address[1])}
        labels = {"shoal.https": "a.test"} | {f"shoal.https.{key}": value for key, value in options.items()}
        (route,) = routes_for({"web": labels})
        self.gateway.apply([msgspec.structs.replace(route, host=host, targets=route.targets[:1])])

    def curl(self, *words: str, paths: tuple[str, ...]) -> list[str]:
        """Return the statuses of requests that share a connection."""
        fixed = ["-sk", "--noproxy", "*", "-m60", "-w%{http_code} ", "--connect-to", f"::127.0.0.1:{self.gateway.port}"]
        urls = [word for path in paths for word in ("-o/dev/null", f"https://a.test{path}")]
        return subprocess.run(
            ["curl", *fixed, *words, *urls], capture_output=True, text=True, check=False
        ).stdout.split()

    def failures(self) -> list[LoggedRequest]:
        lines, _ = Sampler().split(list(map(unwrapped, self.output.read_bytes().splitlines(keepends=True))), 0)
        return [msgspec.json.decode(line, type=LoggedRequest) for line in lines if log_of(line) == FAILED_LOG]

    def wait_until_idle(self) -> None:
        wait_for(lambda: not self.gateway.generation.traffic(None)[0].in_progress, "all requests have ended")


@pytest.fixture
def site(tmp_path) -> Iterator[Site]:
    output = tmp_path / "output"
    with (
        socketserver.ThreadingTCPServer(("127.0.0.1", 0), Task) as task,
        output.open("wb") as written,
        running_haproxy(tmp_path, stdout=written) as gateway,
    ):
        task.paths, task.may_answer = [], threading.Event()
        threading.Thread(target=task.serve_forever, args=(0.05,)).start()
        yield Site(gateway, task, output)
        task.may_answer.set()
        task.shutdown()


@pytest.mark.parametrize("options", OPTIONS, ids=["plain", "options"])
@pytest.mark.parametrize("protocol", ["--http2", "--http1.1"])
def test_a_task_that_ends_the_connection_gets_the_request_once(site: Site, protocol: str, options: dict) -> None:
    site.serve(options)
    expected = []
    for path in LAST_WORDS:
        for method, words in (("POST", ("-dpay",)), ("GET", ())):
            # the first request leaves connections that the second uses again
            for paths in ((path,), ("/", path)):
                site.task.paths.clear()
                assert site.curl(protocol, *words, paths=paths) == ["200", "502"][-len(paths) :]
                assert site.task.paths == list(paths)
                expected.append((method, path, 502))
    site.wait_until_idle()
    assert [(each.method, each.path, each.status) for each in site.failures()] == expected
    assert site.gateway.generation.traffic(None)[0].responses["5xx"] == len(expected)


@pytest.mark.parametrize("options", OPTIONS, ids=["plain", "options"])
def test_its_line_is_like_those_of_other_requests(site: Site, options: dict) -> None:
    site.serve(options)
    path = '/closes;"\\' + "x" * 600
    site.curl("--http1.1", "-g", paths=(path,))
    site.curl("--http1.1", "-g", paths=("/", path))
    site.wait_until_idle()
    of_haproxy, of_script = (
        msgspec.structs.replace(each, milliseconds=0, time=each.time[:2]) for each in site.failures()
    )
    assert of_script == of_haproxy


@pytest.mark.parametrize("leaving", ["resets its stream", "closes", "resets"])
def test_a_client_that_leaves_is_no_failure_of_the_task(site: Site, leaving: str) -> None:
    site.serve({"log": "true"})
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    site.curl(paths=("/",))
    with context.wrap_socket(socket.create_connection(("127.0.0.1", site.gateway.port), 30)) as connection:
        client = h2.connection.H2Connection()
        client.initiate_connection()
        request = {":method": "GET", ":scheme": "https", ":authority": "a.test", ":path": "/waits"}
        client.send_headers(1, list(request.items()), end_stream=True)
        connection.sendall(client.data_to_send())
        wait_for(lambda: "/waits" in site.task.paths, "the task has the request")
        if leaving == "resets its stream":
            client.reset_stream(1, 8)
            connection.sendall(client.data_to_send())
        else:
            if leaving == "resets":
                connection.setsockopt(*RESET_ON_CLOSE)
            connection.close()
        # HAProxy has one thread, and so has seen the client leave when it has answered another
        site.curl(paths=("/",))
        site.task.may_answer.set()
        site.wait_until_idle()
    assert not site.failures()
    assert not site.gateway.generation.traffic(None)[0].responses["5xx"]


@pytest.mark.parametrize("arguments", [(), ("--disable-http2",)], ids=["HTTP/2", "HTTP/1.1"])
def test_a_browser_sends_a_payment_once(site: Site, arguments: tuple[str, ...]) -> None:
    site.serve({}, host="127.0.0.1")
    script = "fetch(arguments[0], {method: 'POST', body: 'pay'}).then(r => r.status, String).then(arguments[1])"
    with open_browser("--ignore-certificate-errors", *arguments) as browser:
        browser.get(f"https://127.0.0.1:{site.gateway.port}/")
        for path in LAST_WORDS:
            assert [browser.execute_async_script(script, each) for each in ("/", path)] == [200, 502]
            assert site.task.paths.count(path) == 1


@pytest.mark.parametrize("protocol", ["--http2", "--http1.1"])
def test_an_upload_that_its_task_abandons_is_sent_once(site: Site, protocol: str, tmp_path) -> None:
    site.serve({})
    (tmp_path / "upload").write_bytes(bytes(20 << 20))
    site.curl(protocol, "--data-binary", f"@{tmp_path}/upload", "-HExpect:", paths=("/", "/abandons"))
    site.wait_until_idle()
    assert site.task.paths == ["/", "/abandons"]
    assert {(each.path, each.status) for each in site.failures()} == {("/abandons", 502)}


@pytest.mark.parametrize("options", OPTIONS, ids=["plain", "options"])
@pytest.mark.parametrize("protocol", ["--http2", "--http1.1"])
def test_a_response_that_breaks_off_does_not_pass_for_a_whole_one(site: Site, protocol: str, options: dict) -> None:
    if protocol == "--http2" and "HAProxy version 2." in subprocess.check_output(["haproxy", "-v"], text=True):
        pytest.xfail("docs/known-faults.md")
    site.serve(options)
    fixed = ["-skN", "--noproxy", "*", "-m60", "--connect-to", f"::127.0.0.1:{site.gateway.port}"]
    with subprocess.Popen(["curl", *fixed, protocol, "https://a.test/breaks-off"], stdout=subprocess.PIPE) as curl:
        assert curl.stdout.read(2) == b"ok"
        site.task.may_answer.set()
        assert curl.wait() != 0
