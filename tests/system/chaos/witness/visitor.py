"""A program on the lab's network, but on no node, that visits the shop and receives the swarm's calls.

Its arguments are its own address and NAME=ADDRESS for each node. It starts to visit once the file `AUTHORITY` exists,
prints a line of JSON for each request and call, and ends when its standard input does. No request is repeated.
"""

from __future__ import annotations

import contextlib
import dataclasses
import http.client
import itertools
import json
import os
import select
import socket
import ssl
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import BinaryIO

from tests.system.chaos.witness.evidence import Evidence, Request
from tests.system.chaos.witness.uploads import is_intact, upload_of

SITE = "shop.localhost"
AUTHORITY = Path("shoal-root.crt")
PORTS = {"https": 443, "http": 8080}
WEBHOOK_PORT = 8099
INTERVAL_SECONDS = 0.125
PATIENCE_SECONDS = 10.0
# a prime, so that orders take each way into the swarm in turn
REQUESTS_PER_ORDER = 7
# if this variable is set, each order comes with a file, which is read back at once
UPLOADS_VARIABLE = "WITH_UPLOADS"


def requests_per_round(nodes: int) -> int:
    """Return how many consecutive requests include an order, and both ports of every node."""
    return max(REQUESTS_PER_ORDER, nodes * len(PORTS))


def read_news(log: BinaryIO, evidence: Evidence) -> None:
    """Add what the program has printed since the last call."""
    while (line := log.readline()).endswith(b"\n"):
        entry = json.loads(line)
        if "call" in entry:
            evidence.calls.append(tuple(entry["call"]))
        else:
            evidence.requests.append(Request(**entry))
    log.seek(-len(line), os.SEEK_CUR)


def _print(entry: dict) -> None:
    # a single write, which other threads can't split
    os.write(sys.stdout.fileno(), f"{json.dumps(entry)}\n".encode())


def _visit(number: int, node: str, address: str, scheme: str, trust: ssl.SSLContext) -> None:
    is_order, began = number % REQUESTS_PER_ORDER == 0, time.monotonic()
    upload = upload_of(number) if is_order and os.environ.get(UPLOADS_VARIABLE) else None
    try:
        with contextlib.closing(http.client.HTTPConnection(SITE)) as connection:
            connection.sock = socket.create_connection((address, PORTS[scheme]), PATIENCE_SECONDS)
            if scheme == "https":
                connection.sock = trust.wrap_socket(connection.sock, server_hostname=SITE)
            connection.request(*(("PUT", f"/orders/{number}") if is_order else ("GET", "/release")), upload)
            response = connection.getresponse()
            status, answer = response.status, response.read().decode(errors="replace").strip('"\n')
            # after an answer that ends the connection, the library would look up the site's name
            if upload and status == 200 and connection.sock is not None and not is_intact(connection, number):
                status, answer = 404, "the upload can't be read back"
    except (OSError, http.client.HTTPException) as error:
        status, answer = 0, repr(error)
    _print(dataclasses.asdict(Request(number, node, scheme, is_order, began, time.monotonic(), status, answer)))


class _Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        _print({"call": (time.monotonic(), self.path, body.decode())})
        self.send_response(204)
        self.end_headers()

    def do_GET(self) -> None:
        self.do_POST()

    def log_message(self, *_: object) -> None:
        pass


def main(own_address: str, *nodes: str) -> None:
    server = ThreadingTCPServer((own_address, WEBHOOK_PORT), _Webhook)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    ways = enumerate(itertools.cycle([(*node.split("="), scheme) for scheme in PORTS for node in nodes]))
    trust = None
    while not select.select([sys.stdin], [], [], INTERVAL_SECONDS)[0]:
        if trust is not None:
            number, way = next(ways)
            threading.Thread(target=_visit, args=(number, *way, trust)).start()
        elif AUTHORITY.exists():
            trust = ssl.create_default_context(cafile=AUTHORITY)


if __name__ == "__main__":
    main(*sys.argv[1:])
