"""A client that knows several managers."""

import http.server
import socket
from contextlib import ExitStack

import pytest

from shoal.cli.docker_contexts import pack_context, unpack_context
from shoal.client.connection import Client, DaemonUnreachable
from shoal.client.dialing import split_hosts
from shoal.errors import InvalidArgument
from tests.unit.client.test_connection import UnixServer, serving


class Manager(http.server.BaseHTTPRequestHandler):
    """Behaves as its server's name says. A `dying` one answers nothing from its first request on."""

    def answer(self):
        name, seen = self.server.name, self.server.seen
        if self.path != "/_ping":
            seen.append(name)
        if name == "dying" and name in seen:
            return
        self.send_response(200)
        self.send_header("Swarm", "locked" if name == "locked" else "active/manager")
        if name == "alone":
            self.send_header("X-Shoal-Leaderless", "true")
        self.send_header("Content-Length", "0")
        self.send_header("Connection", "close")
        self.end_headers()

    do_GET = do_HEAD = do_POST = do_DELETE = answer  # noqa: N815 - the names http.server calls

    def log_message(self, *arguments):
        pass


@pytest.fixture
def seen(tmp_path, monkeypatch):
    """The names of the hosts that have got requests other than pings."""
    monkeypatch.chdir(tmp_path)
    seen = []
    with ExitStack() as stack:
        stack.enter_context(socket.create_server("silent", family=socket.AF_UNIX))
        for name in ("good", "spare", "locked", "alone", "dying"):
            server = stack.enter_context(serving(UnixServer(name, Manager)))
            server.name, server.seen = name, seen
        yield seen


def client_of(*names, warn=None):
    return Client(",".join(f"unix://{name}" for name in names), warn)


@pytest.mark.parametrize("first", ["gone", "silent", "locked", "alone"])
def test_a_change_goes_to_the_first_manager_that_can_make_it(seen, first):
    warnings = []
    client = client_of(first, "good", "spare", warn=warnings.append)
    client.post("/services/create")
    assert (seen, client.host) == (["good"], "unix://good")
    assert warnings[0].startswith(f"unix://{first} ")


def test_without_any_leader_a_manager_still_answers(seen):
    client_of("gone", "locked", "alone").get("/nodes")
    assert seen == ["alone"]


def test_a_read_is_repeated_elsewhere(seen):
    client_of("dying", "good").get("/services")
    assert seen == ["dying", "good"]


def test_a_change_that_may_have_arrived_is_not(seen):
    with pytest.raises(DaemonUnreachable, match="may have been made"):
        client_of("dying", "good").post("/services/create")
    assert seen == ["dying"]


@pytest.mark.parametrize("line", ["DELETE /v1.50/volumes/data", "POST /volumes/prune", "POST /swarm/leave?force=1"])
def test_nothing_is_taken_from_a_host_that_only_stands_in(seen, line):
    with pytest.raises(InvalidArgument, match="-H"):
        client_of("gone", "spare").request(*line.split())
    client_of("good", "spare").request(*line.split())
    assert seen == ["good"]


def test_the_error_names_every_host(seen):
    with pytest.raises(DaemonUnreachable, match=r"unix://gone .*unix://lost "):
        client_of("gone", "lost").get("/services")


def test_lists_of_hosts(tmp_path):
    assert split_hosts("ssh://a, ssh://b ssh://c,") == ["ssh://a", "ssh://b", "ssh://c"]
    assert split_hosts("unix:///my files/a,b") == ["unix:///my files/a,b"]
    assert unpack_context(pack_context("ci", "tcp://a:1,tcp://b:1", "xyz"), tmp_path) == "tcp://a:1,tcp://b:1"
    with pytest.raises(InvalidArgument, match='host "b"'):
        Client("ssh://a,b")
