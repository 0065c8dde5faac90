"""The command asks for the manager's version once, and only before it uses Shoal's own API."""

import http.server
import json
from contextlib import closing, contextmanager

import pytest

from shoal.client.connection import Client, UnknownRequest
from shoal.errors import ShoalError
from tests.unit.client.test_connection import UnixServer, serving


@contextmanager
def daemon(tmp_path, component, version):
    asked = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def answer(self):
            asked.append(path := self.path.removeprefix("/v1.50"))
            answer = {"Components": [{"Name": component, "Version": version}], "message": "page not found"}
            self.send_response(404 if path == "/shoal/new" else 200)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

        do_GET = do_POST = answer  # noqa: N815 - the names http.server calls

        def log_message(self, *arguments):
            pass

    path = str(tmp_path / "shoal.sock")
    with serving(UnixServer(path, Handler)), closing(Client(f"unix://{path}")) as client:
        yield client, asked


def test_an_older_manager_gets_no_request_that_it_might_misread(tmp_path):
    with daemon(tmp_path, "Shoal", "0.8.0") as (client, asked):
        client.get("/services")
        with pytest.raises(ShoalError, match=r"runs Shoal 0\.8\.0.*install Shoal 0\.9 there first"):
            client.post("/shoal/stacks/shop/rollback")
    assert asked == ["/services", "/version"]


@pytest.mark.parametrize(("component", "version"), [("Shoal", "0.9.0"), ("runc", "0.1")], ids=["predecessor", "Docker"])
def test_a_request_that_the_daemon_lacks_is_explained(tmp_path, component, version):
    with daemon(tmp_path, component, version) as (client, asked):
        client.get("/shoal/status")
        with pytest.raises(UnknownRequest, match="upgrade it"):
            client.get("/shoal/new")
    assert asked == ["/version", "/shoal/status", "/shoal/new"]
