"""The jobs in `examples/floating-address`, against stand-ins on loopback that follow the providers' API references."""

from __future__ import annotations

import json
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

EXAMPLES = Path(__file__).parents[3] / "examples/floating-address"
# only ever text in a request to the stand-in; the ranges for documentation don't count as public
PUBLIC = "192.88.99.7"
RECORDS = "/zones/z/dns_records"


def page(kind, items, next_page=None):
    return {kind: items, "meta": {"pagination": {"next_page": next_page}}}


def hetzner(server_id, works):
    return {
        "GET /floating_ips?page=1": page("floating_ips", [{"id": 7, "ip": "192.0.2.1", "server": server_id}]),
        "GET /servers?page=1": page("servers", [{"id": 1, "public_net": {"ipv4": None}}], 2),
        "GET /servers?page=2": page("servers", [{"id": 2, "public_net": {"ipv4": {"ip": PUBLIC}}}]),
        "POST /floating_ips/7/actions/assign": {"action": {"id": 13, "status": "running", "error": None}},
        "GET /actions/13": {"action": {"id": 13, "status": "success" if works else "error", "error": {"code": "x"}}},
    }


def cloudflare(content, works):
    return {
        f"GET {RECORDS}?type=A&name.exact=shop.test": {
            "success": True,
            "result": [{"name": "other.test"}, {"id": "r", "name": "shop.test", "content": content}],
        },
        f"PATCH {RECORDS}/r": {"success": works, "result": {}, "errors": []},
    }


@pytest.mark.parametrize(
    ("provider", "before", "works", "changes"),
    [
        (hetzner, 1, True, [{"server": 2}]),
        (hetzner, 2, True, []),
        (hetzner, None, False, [{"server": 2}]),
        (cloudflare, "192.0.2.9", True, [{"content": PUBLIC}]),
        (cloudflare, PUBLIC, True, []),
        (cloudflare, "192.0.2.9", False, [{"content": PUBLIC}]),
    ],
)
def test_a_job_changes_only_what_is_wrong_and_fails_with_the_provider(tmp_path, provider, before, works, changes):
    replies, bodies = provider(before, works), []

    class StandIn(BaseHTTPRequestHandler):
        def do_GET(self):
            if body := self.rfile.read(int(self.headers.get("Content-Length", 0))):
                bodies.append(json.loads(body))
            self.send_response(200 if self.headers["Authorization"] == "Bearer token" else 401)
            self.end_headers()
            self.wfile.write(json.dumps(replies[f"{self.command} {self.path}"]).encode())

        do_POST = do_PATCH = do_GET  # noqa: N815

    (tmp_path / "token").write_text("token\n")
    with HTTPServer(("127.0.0.1", 0), StandIn) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        variables = {"API": f"http://127.0.0.1:{server.server_port}", "TOKEN_FILE": str(tmp_path / "token")}
        variables |= {"SHOAL_HOLDER": "a", "SHOAL_HOLDER_ADDRESSES": f"10.0.0.2 {PUBLIC}", "SHOAL_ADDRESS": "192.0.2.1"}
        variables |= {"ZONE_ID": "z", "NAMES": "shop.test"}
        done = subprocess.run([sys.executable, EXAMPLES / f"{provider.__name__}.py"], env=variables, check=False)
        (tmp_path / "token").write_text("wrong")
        refused = subprocess.run(done.args, env=variables, check=False, capture_output=True, text=True)
        server.shutdown()
    assert 'answers 401: {"' in refused.stderr
    assert (done.returncode == 0, bodies) == (works, changes)
