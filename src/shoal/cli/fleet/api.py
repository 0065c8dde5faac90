"""The API of a Shoal or a Docker Engine, over connections that are kept: each new one starts programs on the host."""

from __future__ import annotations

import contextlib
import http.client
import json
import select
import socket
import subprocess
import time
from collections.abc import Callable, Mapping
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

from shoal.client.connection import DaemonUnreachable, RemoteError
from shoal.errors import ShoalError
from shoal.lib.json_types import Json

RESPONSE_SECONDS = 300.0
FIRST_POLL_SECONDS, MAX_POLL_SECONDS = 0.05, 1.0
# so a wait ends at most this share of its length too late
POLL_SHARE = 0.03
NOT_FOUND, SERVER_ERROR = 404, 500
MAX_UPDATE_ATTEMPTS = 20

Result = TypeVar("Result")


class _Connection(http.client.HTTPConnection):
    """Leads to a Unix socket, or to the standard streams of a command."""

    def __init__(self, way: str | list[str]) -> None:
        super().__init__("daemon")
        self._way = way
        self._process: subprocess.Popen[bytes] | None = None

    def connect(self) -> None:
        if isinstance(self._way, str):
            self.sock = socket.socket(socket.AF_UNIX)
            self.sock.connect(self._way)
        else:
            self.sock, theirs = socket.socketpair()
            with theirs:
                self._process = subprocess.Popen(
                    self._way, stdin=theirs.fileno(), stdout=theirs.fileno(), stderr=subprocess.DEVNULL
                )
        self.sock.settimeout(RESPONSE_SECONDS)

    @property
    def is_usable(self) -> bool:
        """Whether it is open. An idle connection has nothing to read but its end."""
        return self.sock is not None and not select.select([self.sock], [], [], 0)[0]

    def end(self) -> None:
        self.close()
        if self._process is not None:
            self._process.kill()
            self._process.wait()


class Api:
    """A daemon. Paths have no version, so that each daemon answers in its own. Threads may share it.

    Args:
        name: for messages.
        way: returns the path of its socket, or a command whose standard streams lead to it.
    """

    def __init__(self, name: str, way: Callable[[], str | list[str]]) -> None:
        self.name = name
        self._way = way
        self._idle: list[_Connection] = []

    def call(
        self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None, **query: object
    ) -> Any:
        """Return the decoded response; a sequence of JSON objects as text. Raises RemoteError, DaemonUnreachable."""
        texts = {key: value if isinstance(value, str) else json.dumps(value) for key, value in query.items()}
        content = None if body is None else json.dumps(body).encode()
        connection = self._connection()
        try:
            sent = {"Content-Type": "application/json", **(headers or {})}
            connection.request(method, f"{quote(path, safe='/@:')}?{urlencode(texts)}", content, sent)
            response = connection.getresponse()
            raw = response.read()
        except (OSError, http.client.HTTPException) as error:
            connection.end()
            raise DaemonUnreachable(f"{self.name} doesn't answer: is it running? ({error})") from error
        self._idle.append(connection)
        try:
            decoded = json.loads(raw)
        except ValueError:
            decoded = raw.decode(errors="replace")
        if response.status >= 400:
            message = decoded.get("message") if isinstance(decoded, dict) else decoded
            raise RemoteError(f"{self.name}: {message}", response.status, is_quoted=False)
        return decoded

    def _connection(self) -> _Connection:
        with contextlib.suppress(IndexError):
            while not (connection := self._idle.pop()).is_usable:
                connection.end()
            return connection
        return _Connection(self._way())

    def get(self, path: str, **query: object) -> Any:
        """Read something. Raises like `call`."""
        return self.call("GET", path, None, None, **query)

    def find(self, path: str) -> Any:
        """Read something; None if it doesn't exist."""
        try:
            return self.get(path)
        except RemoteError as error:
            if error.http_status != NOT_FOUND:
                raise
            return None

    def change(self, path: str, edit: Callable[[Json], Json]) -> None:
        """Replace the spec of the object at `path` by what `edit` makes of it, unless that is the same."""
        for attempt in range(1, MAX_UPDATE_ATTEMPTS + 1):
            found = self.get(path)
            if (spec := edit(found["Spec"])) == found["Spec"]:
                return
            try:
                self.call("POST", f"{path}/update", spec, version=found["Version"]["Index"])
                return
            except RemoteError as error:
                if "out of sequence" not in error.message or attempt == MAX_UPDATE_ATTEMPTS:
                    raise

    def close(self) -> None:
        """End the connections; the next request opens another."""
        while self._idle:
            self._idle.pop().end()


def wait_for(check: Callable[[], Result], what: str, seconds: float) -> Result:
    """Return the first true result of `check`, even if daemons restart or elect a leader. Raises ShoalError."""
    began_at = time.monotonic()
    while True:
        trouble = ""
        try:
            if result := check():
                return result
        except (DaemonUnreachable, RemoteError) as error:
            if isinstance(error, RemoteError) and error.http_status < SERVER_ERROR:
                raise
            trouble = f": {error.message}"
        waited_seconds = time.monotonic() - began_at
        if waited_seconds > seconds:
            raise ShoalError(f"waited {seconds:.0f} s in vain for {what}{trouble}")
        time.sleep(min(max(FIRST_POLL_SECONDS, waited_seconds * POLL_SHARE), MAX_POLL_SECONDS))
