import http.server
import json
import socketserver
import sys
import threading
from contextlib import ExitStack, closing, contextmanager

import pytest

from shoal.client.connection import Client, DaemonUnreachable, RemoteError
from shoal.client.ssh import CommandDialer
from shoal.errors import InvalidArgument

LARGE_BYTES = 10 << 20


class Handler(http.server.BaseHTTPRequestHandler):
    """Answers with what it was asked; /refuse, /plain and /cut misbehave."""

    protocol_version = "HTTP/1.1"
    count = 0

    def answer(self):
        size = int(self.headers.get("Content-Length") or 0)
        body = self.rfile.read(size).decode()
        if "/refuse" in self.path:
            self.send(409, json.dumps({"message": "name conflicts"}))
        elif "/plain" in self.path:
            self.send(500, "it broke")
        elif "/cut" in self.path:
            self.send_response(200)
            self.send_header("Content-Length", "100")
            self.end_headers()
            self.wfile.write(b"{")
            self.close_connection = True
        elif "/chunks" in self.path:
            self.send_response(200)
            self.send_header("Transfer-Encoding", "chunked")
            self.end_headers()
            self.wfile.write(b'5\r\n["a",\r\n4;note=x\r\n"b"]\r\n' + (b"" if "lost" in self.path else b"0\r\n\r\n"))
            self.close_connection = True
        elif "/count" in self.path:
            self.count += 1
            self.close_connection = "first-only" in self.path and self.count > 1
            if not self.close_connection:
                self.send(200, str(self.count))
        elif "/large" in self.path:
            self.send(200, "x" * LARGE_BYTES)
        elif "/empty" in self.path or self.command == "HEAD":
            self.send(200, "")
        else:
            kind = self.headers.get("Content-Type")
            self.send(200, json.dumps({"asked": f"{self.command} {self.path}", "body": body, "type": kind}))

    do_GET = do_HEAD = do_POST = do_DELETE = answer  # noqa: N815 - the names http.server calls

    def send(self, status, text):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *arguments):
        pass

    def address_string(self):
        return "client"


class UnixServer(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True


@contextmanager
def serving(server):
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield server
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


@pytest.fixture
def client(tmp_path):
    path = str(tmp_path / "shoal.sock")
    with serving(UnixServer(path, Handler)):
        yield Client(f"unix://{path}")


def test_requests_carry_version_query_and_body(client):
    assert client.get("/services", {"status": True, "filters": '{"a":1}', "left": None})["asked"] == (
        "GET /v1.50/services?status=1&filters=%7B%22a%22%3A1%7D"
    )
    answer = client.post("/swarm/init", {"ListenAddr": "0.0.0.0:2377"})
    assert answer["body"] == '{"ListenAddr": "0.0.0.0:2377"}'
    assert answer["type"] == "application/json"
    assert client.delete("/nodes/a b", {"force": False})["asked"] == "DELETE /v1.50/nodes/a%20b?force=0"
    assert client.post("/empty") is None


def test_refusal_carries_message_and_status(client):
    with pytest.raises(RemoteError, match=r"^name conflicts$") as caught:
        client.post("/refuse", {})
    assert caught.value.http_status == 409
    with pytest.raises(RemoteError, match="it broke"):
        client.get("/plain")
    with pytest.raises(RemoteError, match="name conflicts"), client.stream("GET", "/refuse"):
        pass


def test_answer_that_is_cut_is_no_answer(client):
    with pytest.raises(DaemonUnreachable, match="closed the connection"):
        client.get("/cut")
    with pytest.raises(DaemonUnreachable, match="closed the connection"):
        client.get("/chunks/lost")


def test_answer_in_chunks(client):
    assert client.get("/chunks") == ["a", "b"]


def test_tcp_host():
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    with serving(server):
        assert Client(f"tcp://127.0.0.1:{server.server_address[1]}").get("/info")["asked"] == "GET /v1.50/info"


def test_nobody_listens(tmp_path):
    with pytest.raises(DaemonUnreachable, match=r"Is shoald running\?"):
        Client(f"unix://{tmp_path}/none.sock").get("/info")


@pytest.mark.parametrize("host", ["shoal.sock", "unix://", "tcp://", "tcp://here:many", "tcp://a:99999"])
def test_bad_host_is_named(host):
    with pytest.raises(InvalidArgument, match=r"^host"):
        Client(host)


def test_requests_share_a_connection(client):
    assert [client.post("/count"), client.get("/count"), client.post("/count")] == [1, 2, 3]


def test_a_read_is_sent_again_if_a_kept_connection_breaks_but_a_write_is_not(client):
    client.get("/count")
    assert client.get("/count/first-only") == 1
    with pytest.raises(DaemonUnreachable, match="closed the connection"):
        client.post("/count/first-only")


def test_a_write_avoids_a_connection_that_has_been_idle_for_long(client, monkeypatch):
    client.get("/count")
    monkeypatch.setattr("shoal.client.connection.MAX_IDLE_SECONDS", 0)
    assert client.post("/count/first-only") == 1


class Contested(Client):
    """Somebody else writes `other` just before the first update."""

    def __init__(self, other):
        super().__init__()
        self.version, self.spec, self.other = 1, {"a": 1}, other

    def get(self, _path):
        return {"ID": "id", "Version": {"Index": self.version}, "Spec": self.spec}

    def post(self, _path, spec, query, _headers):
        self.version = 2
        self.spec = spec if query["version"] == 2 else self.other
        if query["version"] != 2:
            raise RemoteError("update out of sequence", 500)


def test_a_change_keeps_what_another_wrote_meanwhile():
    client = Contested({"a": 2})
    client.change("/services/web", lambda spec: {**spec, "b": 1})
    assert client.spec == {"a": 2, "b": 1}


def test_a_rollback_is_retried_only_from_the_same_spec():
    Contested({"a": 1}).change("/services/web", query={"rollback": "previous"})
    with pytest.raises(RemoteError, match="out of sequence"):
        Contested({"a": 2}).change("/services/web", query={"rollback": "previous"})


# copies bytes, like the dial-stdio of Docker and of earlier releases
PLAIN = "import shoal.client.multiplexer as m; m.OFFER = None; "
GREETING = "print('Agent pid 5', flush=True); "


@pytest.mark.parametrize(("preamble", "streams", "logins"), [("", 12, 1), (PLAIN, 1, 2), (GREETING, 1, 1)])
def test_streams_that_nobody_reads_do_not_hold_up_requests_over_ssh(client, preamble, streams, logins):
    started = []

    def command():
        started.append(True)
        program = f"{preamble}from shoal.cli.start import main; main()"
        return [sys.executable, "-c", program, "-H", client.host, "system", "dial-stdio"]

    with closing(Client(dialer=CommandDialer(command))) as remote, ExitStack() as stack:
        unread = [stack.enter_context(remote.stream("GET", "/large")) for _ in range(streams)]
        assert remote.post("/echo", "x" * LARGE_BYTES)["body"].count("x") == LARGE_BYTES
        assert {len(each.read()) for each in unread} == {LARGE_BYTES}
    assert len(started) == logins
