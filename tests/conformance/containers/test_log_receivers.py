"""Log drivers that send to servers: what arrives there, also if the server is slow or away for a while."""

import contextlib
import gzip
import json
import os
import socket
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import msgspec
import pytest

from shoal.network.kernel import namespace
from tests.waiting import wait_for

pytestmark = pytest.mark.root


def bound(daemon, kind=socket.SOCK_STREAM):
    """Return a socket on the loopback interface of the daemon's host."""
    own, other = namespace.open_current(), os.open(f"/run/netns/{daemon.netns}", os.O_RDONLY)
    with namespace.entered(other, own):
        listener = socket.socket(socket.AF_INET, kind)
    os.close(own)
    os.close(other)
    listener.bind(("127.0.0.1", 0))
    listener.settimeout(30)
    return listener


@pytest.fixture
def server(daemon):
    with bound(daemon) as listener:
        yield listener


def to(driver, scheme, listener, *options):
    address = f"{driver}-address={scheme}://localhost:{listener.getsockname()[1]}"
    return ("--log-driver", driver, *(f"--log-opt={option}" for option in (address, *options)))


def sender(listener):
    """Return the next connection that has data; the daemon's check before a start has none."""
    while True:
        connection, _ = listener.accept()
        connection.settimeout(30)
        if connection.recv(1, socket.MSG_PEEK):
            return connection
        connection.close()


def read_all(connection):
    with connection, connection.makefile("rb") as stream:
        return stream.read()


def read_message(connection):
    data = b""
    while True:
        data += connection.recv(1 << 16)
        with contextlib.suppress(msgspec.DecodeError):
            return msgspec.msgpack.decode(data)


def test_a_burst_reaches_a_local_syslog_that_reads_later(docker, tmp_path):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(str(tmp_path / "log"))
        receiver.settimeout(30)
        address = f"--log-opt=syslog-address=unix://{tmp_path}/log"
        docker("run", "--rm", "--log-driver=syslog", address, "busybox", "seq", "5000")
        assert [int(receiver.recv(200).split()[-1]) for _ in range(5000)] == list(range(1, 5001))


def test_a_slow_server_slows_down_its_container_only_and_misses_nothing(docker, server):
    server.listen()
    flags = to("syslog", "tcp", server, "max-buffer-size=10k", f"tag={'t' * 200}")
    docker("run", "-d", "--name", "loud", *flags, "busybox", "seq", "300000")
    connection = sender(server)
    assert docker("run", "--rm", "busybox", "echo", "other") == "other\n"
    assert docker("inspect", "-f", "{{.State.Status}}", "loud") == "running\n"
    assert [int(line.split()[-1]) for line in read_all(connection).splitlines()] == list(range(1, 300001))
    docker("rm", "-f", "loud")


def test_a_container_that_must_not_block_drops_lines(docker, server):
    server.listen()
    flags = to("syslog", "tcp", server, "max-buffer-size=10k", "mode=non-blocking", f"tag={'t' * 200}")
    docker("run", "--rm", *flags, "busybox", "seq", "300000")
    assert 0 < len(read_all(sender(server)).splitlines()) < 300000


def test_lines_follow_a_restart_of_the_server_while_the_daemon_is_away(daemon, docker, server):
    server.listen()
    script = "trap 'echo two; exit' TERM; echo one; sleep 600 & wait"
    docker("run", "-d", "--name", "patient", *to("gelf", "tcp", server), "busybox", "sh", "-c", script)
    with sender(server) as connection:
        assert json.loads(connection.recv(4096).removesuffix(b"\0"))["short_message"] == "one"
    pid = int(docker("inspect", "-f", "{{.State.Pid}}", "patient"))
    daemon.kill()
    os.kill(pid, 15)
    rest = read_all(sender(server))
    daemon.start()
    assert json.loads(rest.removesuffix(b"\0"))["short_message"] == "two"
    docker("rm", "-f", "patient")


def test_syslog_over_tls_checks_the_certificate(docker, server, tmp_path):
    make = "req -x509 -newkey ed25519 -nodes -subj /CN=x -addext subjectAltName=DNS:localhost -keyout key -out cert"
    subprocess.run(["openssl", *make.split()], cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    received = bytearray()

    def serve():
        while not received:
            connection, _ = server.accept()
            with contextlib.suppress(OSError):
                received.extend(read_all(context.wrap_socket(connection, server_side=True)))

    server.listen()
    threading.Thread(target=serve, daemon=True).start()
    run = ("run", "--rm", *to("syslog", "tcp+tls", server, "syslog-format=rfc5424"))
    assert "certificate verify failed" in docker(*run, "busybox", "true", check=False)
    docker(*run, f"--log-opt=syslog-tls-ca-cert={tmp_path}/cert", "busybox", "echo", "secret")
    length, _, message = wait_for(lambda: received, "the line").partition(b" ")
    assert int(length) == len(message)
    assert message.endswith(b" - secret\n")


def test_gelf_splits_a_long_line_into_chunks(daemon, docker):
    text = os.urandom(3000).hex() + ' "é"'
    with bound(daemon, socket.SOCK_DGRAM) as receiver:
        flags = to("gelf", "udp", receiver, "labels=team", 'tag={{index .ContainerLabels "team"}}!')
        docker("run", "--rm", "--name=long", "-l", "team=blue", *flags, "busybox", "sh", "-c", 'echo "$0" >&2', text)
        chunks = [receiver.recv(1420)]
        chunks += [receiver.recv(1420) for _ in range(chunks[0][11] - 1)]
    assert [(chunk[:2], chunk[10]) for chunk in chunks] == [(b"\x1e\x0f", number) for number in range(len(chunks))]
    message = json.loads(gzip.decompress(b"".join(chunk[12:] for chunk in chunks)))
    wanted = {"short_message": text, "level": 3, "_container_name": "long", "_team": "blue", "_tag": "blue!"}
    assert message.items() >= wanted.items()


def test_fluentd_may_start_later_and_gets_again_what_it_did_not_acknowledge(docker, server):
    flags = to("fluentd", "tcp", server, "fluentd-async=true", "fluentd-request-ack=true", "tag=a.{{.Name}}")
    docker("run", "--name=early", *flags, "--log-opt=cache-disabled=true", "busybox", "echo", "x" * 20000)
    server.listen()
    with sender(server) as connection:
        first = read_message(connection)
    with sender(server) as connection:
        assert read_message(connection) == first
        connection.sendall(msgspec.msgpack.encode({"ack": first[3]["chunk"]}))
        tag, _, record, options = read_message(connection)
        connection.sendall(msgspec.msgpack.encode({"ack": options["chunk"]}))
    assert (tag, record["container_name"], record["source"]) == ("a.early", "/early", "stdout")
    assert first[2]["log"] + record["log"] == "x" * 20000
    assert (first[2]["partial_last"], record["partial_last"]) == ("false", "true")
    assert first[2]["partial_id"] == record["partial_id"]
    assert "does not support reading" in docker("logs", "early", check=False)
    docker("rm", "early")


@contextlib.contextmanager
def collector(listener, *statuses):
    """Answer like Splunk's event collector, with these statuses at first; yield the headers and events it has taken."""
    taken, waiting = [], list(statuses)

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_OPTIONS(self):
            self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")

        def do_POST(self):
            body = self.rfile.read(int(self.headers["Content-Length"]))
            text = (gzip.decompress(body) if self.headers["Content-Encoding"] == "gzip" else body).decode()
            status = waiting.pop(0) if waiting else 200
            while text and status == 200:
                event, end = json.JSONDecoder().raw_decode(text)
                taken.append((self.headers, event))
                text = text[end:]
            self.wfile.write(b"HTTP/1.1 %d Whatever\r\nContent-Length: 2\r\n\r\n{}" % status)

    with ThreadingHTTPServer(listener.getsockname(), Handler, bind_and_activate=False) as server:
        server.socket.close()
        server.socket = listener
        listener.listen()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield taken
        server.shutdown()


def to_splunk(listener, *options):
    options = (f"splunk-url=http://localhost:{listener.getsockname()[1]}", "splunk-token=secret", *options)
    return ("run", "--rm", "--log-driver=splunk", *(f"--log-opt={option}" for option in options))


def test_splunk_gets_every_line_although_it_is_busy_at_first(docker, server):
    with collector(server, 503) as taken:
        options = ("splunk-index=apps", "splunk-gzip=true", "tag=web", "labels=team")
        docker(*to_splunk(server, *options), "--label=team=blue", "busybox", "seq", "5000")
        wait_for(lambda: len(taken) >= 5000, "all lines arrive")
    assert [int(message["event"]["line"]) for _, message in taken] == list(range(1, 5001))
    headers, message = taken[0]
    assert (headers["Authorization"], message["index"]) == ("Splunk secret", "apps")
    assert message["event"] == {"line": "1", "source": "stdout", "tag": "web", "attrs": {"team": "blue"}}


@pytest.mark.parametrize(
    ("name", "events"),
    [
        ("json", [{"line": line, "source": "stdout"} for line in ({"a": 1}, "", "NaN")]),
        ("raw", ['{"a": 1}', "NaN"]),
    ],
)
def test_formats_of_splunk(docker, server, name, events):
    with collector(server) as taken:
        docker(*to_splunk(server, f"splunk-format={name}", "tag="), "busybox", "printf", '{"a": 1}\\n\\nNaN\\n')
        wait_for(lambda: len(taken) >= len(events), "all lines arrive")
    assert [message["event"] for _, message in taken] == events


def test_a_missing_collector_is_reported(docker, server):
    assert "splunk-verify-connection=false" in docker(*to_splunk(server), "busybox", "true", check=False)
    assert "splunk-url is expected" in docker("create", "--log-driver=splunk", "busybox", "true", check=False)
