"""Requests to the members, and to their etcd."""

from __future__ import annotations

import base64
import contextlib
import hmac
import http.client
import json
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from typing import Any

from shoal.recipes.postgres.records import Failure, Order, Report
from shoal.recipes.postgres.task import SLOTS, Task

CONTROL_PORT, PATRONI_PORT, ETCD_PORT = 8009, 8008, 2379
TIMEOUT_SECONDS = 4
SIGNATURE_BYTES = 64


def request(host: str, port: int, path: str, body: bytes | None = None, **headers: str) -> tuple[int, bytes]:
    """Return the status and the body of the answer; the status is 0 without one."""
    try:
        with contextlib.closing(http.client.HTTPConnection(host, port, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET" if body is None else "POST", path, body, headers)
            response = connection.getresponse()
            return response.status, response.read()
    except (OSError, http.client.HTTPException):
        return 0, b""


def signed(task: Task, text: str) -> bytes:
    return (task.sign(b"message " + text.encode()) + text).encode()


def verified(task: Task, message: bytes) -> str | None:
    text = message[SIGNATURE_BYTES:].decode(errors="replace")
    return text if hmac.compare_digest(signed(task, text), message) else None


def ask(task: Task, slot: int, order: Order | None = None) -> Report | None:
    """Return a member's report, None if it doesn't answer. It takes an order unless it is busy."""
    status, body = request(task.host(slot), CONTROL_PORT, "/", signed(task, order.encode() if order else ""))
    if status == HTTPStatus.FORBIDDEN:
        raise Failure("RESTIC_PASSWORD differs from the database's, and can't be changed: put it back", "archive")
    text = verified(task, body)
    return Report.decode(text) if text else None


def reports(task: Task, slots: Iterable[int] = SLOTS) -> list[Report]:
    with ThreadPoolExecutor(len(SLOTS)) as pool:
        return list(filter(None, pool.map(lambda slot: ask(task, slot), slots)))


class Etcd:
    """All methods raise Failure."""

    def __init__(self, task: Task) -> None:
        self.hosts = [f"{task.service}-etcd-{slot}" for slot in SLOTS]
        self._answering = ""
        self._service = f"{task.service}-etcd"

    def read(self, key: str) -> tuple[str, int]:
        """Return a value and its revision; they are empty and 0 if there is none."""
        for each in self._call("range", {"key": _encoded(key)}).get("kvs", ()):
            return base64.b64decode(each["value"]).decode(), int(each["mod_revision"])
        return "", 0

    def write(self, key: str, value: str, revision: int) -> int:
        """Replace the value that has a revision, and return the new revision."""
        self._unless_changed(key, revision, {"request_put": {"key": _encoded(key), "value": _encoded(value)}})
        # an attempt that got no answer may have written it
        found, revision = self.read(key)
        if found != value:
            raise Failure("another member has changed the database meanwhile: deploy again")
        return revision

    def delete(self, key: str, revision: int) -> None:
        """Delete a key if its value still has this revision."""
        self._unless_changed(key, revision, {"request_delete_range": {"key": _encoded(key)}})

    def _unless_changed(self, key: str, revision: int, change: dict[str, Any]) -> None:
        unchanged = {"key": _encoded(key), "target": "MOD", "mod_revision": revision}
        self._call("txn", {"compare": [unchanged], "success": [change]})

    def _call(self, method: str, body: dict[str, Any]) -> Any:
        for host in sorted(self.hosts, key=lambda each: each != self._answering):
            status, answer = request(host, ETCD_PORT, f"/v3/kv/{method}", json.dumps(body).encode())
            if status == HTTPStatus.OK:
                self._answering = host
                return json.loads(answer)
        raise Failure(f"the database has three members, and needs two running tasks of {self._service}", "members")


def _encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
