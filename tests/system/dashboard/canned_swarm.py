"""A manager that answers from a table, for states of the dashboard that a lab reaches slowly or not at all."""

from __future__ import annotations

import contextlib
import json
import socketserver
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from shoal.client.connection import WARNING_HEADER
from shoal.lib.units import format_time


def ago(seconds: float) -> str:
    return format_time(time.time_ns() - int(seconds * 1e9))


def node(name: str, state: str = "ready") -> dict[str, Any]:
    return {
        "ID": name,
        "Spec": {"Role": "worker", "Availability": "active"},
        "Description": {"Hostname": name, "Resources": {"NanoCPUs": 4 * 10**9, "MemoryBytes": 8 * 10**9}},
        "Status": {"State": state},
    }


def service(
    name: str, replicas: int | None = 1, update: str = "", labels: Any = None, **container: Any
) -> dict[str, Any]:
    """Without `replicas`, a job."""
    mode = {"ReplicatedJob": {}} if replicas is None else {"Replicated": {"Replicas": replicas}}
    template = {"ContainerSpec": {"Image": "registry.example/a-team/an-image-with-a-long-name:1.2.3", **container}}
    spec = {"Name": name, "Labels": labels or {}, "Mode": mode, "TaskTemplate": template}
    return {"ID": name, "Spec": spec, "UpdateStatus": {"State": update}}


def task(service_id: str, state: str, desired: str = "running", node_id: str = "n1", error: str = "") -> dict[str, Any]:
    return {
        "ID": f"{service_id}{state}{desired}",
        "ServiceID": service_id,
        "NodeID": node_id,
        "Slot": 1,
        "DesiredState": desired,
        "Spec": {},
        "Status": {"State": state, "Timestamp": ago(600), "Err": error},
    }


@contextlib.contextmanager
def canned_swarm(path: Path, answers: dict[str, Any]) -> Iterator[str]:
    """Serve answers by their paths, as they are at each request; provides the address. Logs are empty."""
    has_ended = threading.Event()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            target = urlsplit(self.path)
            name = target.path[target.path.index("/", 1) :] if target.path.startswith("/v1.") else target.path
            known = {f"/{kind}/{each['ID']}": each for kind in ("services", "tasks") for each in answers[f"/{kind}"]}
            known |= {f"/nodes/{each['ID']}": each for each in answers["/nodes"]}
            found = ({"/_ping": "OK", "/version": {}, "/networks": []} | known | answers).get(name)
            if chosen := json.loads(parse_qs(target.query).get("filters", ["{}"])[0]).get("service"):
                found = [each for each in found if each["ServiceID"] in chosen]
            is_stream = name.endswith(("/events", "/logs"))
            body = b"" if is_stream else json.dumps({"message": "page not found"} if found is None else found).encode()
            self.send_response(404 if found is None and not is_stream else 200)
            self.send_header("Content-Type", "application/json")
            if warning := answers.get(f"warning of {name}"):
                self.send_header(WARNING_HEADER, warning)
            if name != "/events":
                self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)
            if name == "/events":
                has_ended.wait()

        do_POST = do_GET  # noqa: N815

        def log_message(self, *_: object) -> None:
            pass

    class Server(socketserver.ThreadingUnixStreamServer):
        request_queue_size = 128

    with Server(str(path), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield f"unix://{path}"
        finally:
            has_ended.set()
            server.shutdown()
