"""Real servers behind the gateway: no request gets a guarded page from them, however it is spelled; and gRPC works."""

from __future__ import annotations

import contextlib
import socket
import subprocess
import sys
from collections.abc import Iterator

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from tests.system.free_ports import free_port
from tests.system.routes.loopback import TRUSTING, routes_for, running, running_haproxy

pytestmark = pytest.mark.root

PRIVATE = b"the private page"
NGINX = """daemon off; master_process off; pid nginx.pid; events {}
http { access_log off; %s server { listen 127.0.0.1:%d; root .; } }"""
NODE = """require("http").createServer((request, response) => {
  // both of Node's parsers, and without regard to case, as in Express
  for (const parse of [(url) => new URL(url, "http://a"), require("url").parse]) try {
    const path = require("path").normalize("/" + decodeURIComponent(parse(request.url).pathname).toLowerCase());
    return response.end(require("fs").readFileSync("." + path));
  } catch {}
  response.writeHead(404).end();
}).listen(process.argv[1], "127.0.0.1")"""
NODE_HTTP2 = """require("http2").createServer((request, response) => {
  response.setHeader("content-type", "application/grpc");
  response.addTrailers({"grpc-status": request.headers.te == "trailers" ? 0 : 13});
  request.pipe(response);
}).listen(process.argv[1], "127.0.0.1")"""
NODE_STREAMING_CLIENT = """const session = require("http2").connect(process.argv[1], {rejectUnauthorized: false});
const stream = session.request({":method": "POST", ":authority": "a.test", te: "trailers"});
let answers = 0;
stream.on("data", () => ++answers < 50 ? stream.write("!") : stream.end());
stream.on("trailers", (trailers) => console.log(answers, trailers["grpc-status"]));
stream.on("close", () => session.close());
stream.write("!")"""
GUARDS = {"auth": "secret:users", "allow": "192.0.2.1", "forward-auth": "missing:80"}
PARTS = r"/ / // /./ /x/../ /x/%2e%2e/ /x/.%2E/ /x%2f..%2f %2f %2F \ %5c /../ /;a/ /x/..;/ //x/ /x//../ /%09 /%20 # ?"
separators = st.lists(st.sampled_from(PARTS.split()), min_size=1, max_size=2).map("".join)
admin = st.tuples(*(st.sampled_from((c, c, c, c.upper(), f"%{ord(c):x}", f"%{ord(c):X}")) for c in "admin")).map(
    "".join
)
targets = st.tuples(st.sampled_from(("", "", "/x/..", "https://{0}")), separators, admin, separators).map("".join)
hosts = st.sampled_from(("{0}", "{1}", "{0}.", "{0}:443", "{1}.:1", "{0}..", "{0} ", "x@{0}", "{0}\r\nHost: {0}"))


@pytest.fixture(scope="module", params=["nginx", "python", "node"])
def port(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    root, port = tmp_path_factory.mktemp("site"), free_port()
    for name in ("admin", "x"):
        (root / name).mkdir()
    (root / "admin" / "page").write_bytes(PRIVATE)
    temporary = "".join(f"{each}_temp_path x;" for each in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (root / "nginx.conf").write_text(NGINX % (temporary, port))
    command = {
        "nginx": ("nginx", "-p", root, "-c", "nginx.conf", "-e", "stderr"),
        "python": (sys.executable, "-m", "http.server", "-b", "127.0.0.1", port),
        "node": ("node", "-e", NODE, port),
    }[request.param]
    # the first guards a path of an open site, the second a site with an open path
    services = {"open": {"shoal.https": ",".join(("open.test", *(f"{each}.test,{each}2.test/x" for each in GUARDS)))}}
    for name, value in GUARDS.items():
        services[name] = {"shoal.https": f"{name}.test/admin,{name}2.test", f"shoal.https.{name}": value}
    with (
        running(*command, port=port, cwd=root, stderr=subprocess.DEVNULL),
        running_haproxy(tmp_path_factory.mktemp("gateway")) as gateway,
    ):
        gateway.apply(routes_for({name: each | {"shoal.https.port": str(port)} for name, each in services.items()}))
        yield gateway.port


def is_served(port: int, name: str, host: str, target: str) -> bool:
    text = f"GET {target}page HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".format(name, name.upper())
    answer = b""
    with TRUSTING.wrap_socket(socket.create_connection(("127.0.0.1", port), 60)) as channel:
        channel.sendall(text.encode())
        with contextlib.suppress(ConnectionResetError):
            while part := channel.recv():
                answer += part
    return PRIVATE in answer


def test_whatever_gets_the_page_without_a_guard_is_stopped_by_one(port: int) -> None:
    served = set()

    @given(hosts, targets)
    @example("{0}", "/admin/")
    @settings(max_examples=200, deadline=None, derandomize=True)
    def check(host: str, target: str) -> None:
        if is_served(port, "open.test", host, target):
            served.add((host, target))
            assert not [
                name for each in GUARDS for name in (each, f"{each}2") if is_served(port, f"{name}.test", host, target)
            ]

    check()
    assert len(served) > 5


def test_a_grpc_call_keeps_its_trailers(tmp_path) -> None:
    port, message = free_port(), b"\0\0\0\0\2hi"
    labels = {"shoal.https": "a.test", "shoal.https.port": str(port), "shoal.https.protocol": "h2c"}
    with running("node", "-e", NODE_HTTP2, port, port=port), running_haproxy(tmp_path) as gateway:
        gateway.apply(routes_for({"web": labels}))
        target = ("--connect-to", f"::127.0.0.1:{gateway.port}", "https://a.test/Echo/Say")
        call = ("curl", "-ski", "--noproxy", "*", "--http2", "-Hte: trailers", "--data-binary", "@-", *target)
        assert (
            message + b"grpc-status: 0" in subprocess.run(call, input=message, capture_output=True, check=True).stdout
        )


def test_a_grpc_stream_goes_both_ways_under_a_body_limit(tmp_path) -> None:
    port = free_port()
    options = {"shoal.https.port": str(port), "shoal.https.protocol": "h2c", "shoal.https.max-body": "1m"}
    with running("node", "-e", NODE_HTTP2, port, port=port), running_haproxy(tmp_path) as gateway:
        gateway.apply(routes_for({"web": {"shoal.https": "a.test"} | options}))
        client = ("node", "-e", NODE_STREAMING_CLIENT, f"https://127.0.0.1:{gateway.port}")
        assert subprocess.run(client, capture_output=True, check=True, timeout=60).stdout == b"50 0\n"
