"""Sends requests to a daemon's HTTP API, over connections that are kept open."""

from __future__ import annotations

import json
import selectors
import socket
import time
import weakref
import zlib
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode, urlsplit

from shoal.client.author import author
from shoal.client.dialing import Dialer, TlsFiles, make_dialer, split_hosts
from shoal.client.exchange import Body, Response, exchange
from shoal.errors import ShoalError
from shoal.language.predecessor import why_too_old
from shoal.language.stack_labels import ACCEPTS_STALE_HEADER, AUTHOR_HEADER
from shoal.lib.json_types import Json, ReadOnlyJson

UNIX_SCHEME = "unix://"
DEFAULT_HOST = "unix:///run/shoal/shoal.sock"
API_VERSION = "1.50"
# for ordinary responses; streams may be silent for any time
RESPONSE_TIMEOUT_SECONDS = 90.0
# for fleets and migration, whose requests join swarms and pull images
SLOW_RESPONSE_SECONDS = 300.0
# well below the time after which a daemon or a router drops an idle connection, since a write is never sent twice
MAX_IDLE_SECONDS = 30.0
MAX_UPDATE_ATTEMPTS = 20

# docker's prefix for errors of its daemon
REFUSAL = "Error response from daemon:"
STALE_HEADER = "X-Shoal-Stale"
WARNING_HEADER = "X-Shoal-Warning"
STALE = "the swarm has no leader: this is the last known state of the manager that answered, and may be outdated"

# a tuple becomes one parameter per value, a mapping becomes JSON
Query = Mapping[str, str | int | bool | tuple[str, ...] | Mapping[str, Any] | None]
Headers = Mapping[str, str]
_JSON = {"Content-Type": "application/json"}


class RemoteError(ShoalError):
    """An error response; `http_status` is its status, `text` the message to print.

    `is_quoted`: the message is the daemon's own, and gets docker's prefix.
    """

    def __init__(self, message: str, http_status: int, *, is_quoted: bool = True) -> None:
        super().__init__(message.rstrip())
        self.http_status = http_status
        self.is_quoted = is_quoted

    @property
    def text(self) -> str:
        """The message to print."""
        return f"{REFUSAL} {self.message}" if self.is_quoted else self.message


class UnknownRequest(RemoteError):
    """The daemon lacks a request of Shoal's own API: it is Docker's, or not upgraded yet."""

    def __init__(self) -> None:
        super().__init__("the manager runs a version that doesn't have this command: upgrade it", 404, is_quoted=False)


class ApiResponse(NamedTuple):
    """A response, possibly an error: status, headers, and the body as JSON if possible, else as text."""

    status: int
    headers: Mapping[str, str]
    body: Any


class DaemonUnreachable(ShoalError):
    """No daemon answers at the address."""


class Client:
    """Sends requests to a daemon. Threads may share it.

    Args:
        host: see `make_dialer`; or several such addresses of managers, with commas between them.
        warn: called with a warning about a response, such as outdated data.
        tls: certificates for `tcp://`; None for no TLS.
        name: for one of several daemons, which may be Docker's. Errors name it, and requests ask for no API version.
        dialer: replaces the one for `host`.
    """

    def __init__(
        self,
        host: str = DEFAULT_HOST,
        warn: Callable[[str], None] | None = None,
        tls: TlsFiles | None = None,
        *,
        name: str = "",
        dialer: Dialer | None = None,
    ) -> None:
        host, *others = split_hosts(host)
        self._host = host
        self._failover = None
        if others:
            from shoal.client.failover import FailoverDialer

            dialers = {each: make_dialer(each, tls, has_others=True) for each in (host, *others)}
            self._failover = FailoverDialer(dialers, warn)
        self.dialer = dialer or self._failover or make_dialer(host, tls)
        self._warn = warn
        self._name = name
        self._is_version_checked = False
        self._host_header = "shoal" if host.startswith((UNIX_SCHEME, "ssh://")) else urlsplit(host).netloc
        self._timeout_seconds = SLOW_RESPONSE_SECONDS if name else RESPONSE_TIMEOUT_SECONDS
        self._idle: list[tuple[socket.socket, float]] = []
        # by path: the tag and the body of the last answer to `poll`
        self._polled: dict[str, tuple[str, bytes]] = {}
        weakref.finalize(self, _close_all, self._idle)

    @property
    def host(self) -> str:
        """The daemon's address; of several, the one that was chosen last."""
        return self._failover.host if self._failover is not None else self._host

    @property
    def has_several_hosts(self) -> bool:
        return self._failover is not None

    def close(self) -> None:
        """Close the connections; the next request opens another."""
        _close_all(self._idle)
        self.dialer.close()

    def get(self, path: str, query: Query | None = None, headers: Headers | None = None) -> Any:
        """Send a GET request and return the decoded JSON.

        Raises:
            RemoteError: the daemon returned an error.
            DaemonUnreachable: no daemon answers.
        """
        return self._call("GET", path, query, None, headers)

    def poll(self, path: str, query: Query | None = None) -> Any:
        """Like `get`, for a request that is repeated: the daemon sends the body only if it has changed."""
        tag, raw = self._polled.get(path, ('""', b""))
        headers = {"If-None-Match": tag, "Accept-Encoding": "deflate"}
        with self._reading(self._open("GET", path, query, b"", headers, self._timeout_seconds)) as response:
            if response.status != 304:
                raw = response.read()
                raw = zlib.decompress(raw) if response.header("Content-Encoding") == "deflate" else raw
                self._polled[path] = response.header("ETag") or '""', raw
        return _decode(raw)

    def find(self, path: str, query: Query | None = None) -> Any:
        """Like `get`, but return None for something that doesn't exist."""
        try:
            return self.get(path, query)
        except RemoteError as error:
            if error.http_status != 404:
                raise
            return None

    def post(self, path: str, body: object = None, query: Query | None = None, headers: Headers | None = None) -> Any:
        """Send `body` as JSON; returns the decoded response, None if empty. Raises like `get`."""
        return self._call("POST", path, query, body, headers)

    def post_and_wait(self, path: str, body: object = None, query: Query | None = None) -> Any:
        """Like `post`, for work whose duration depends on the amount of data."""
        with self.stream("POST", path, query, _encode(body), _JSON) as response:
            return _decode(response.read())

    def delete(self, path: str, query: Query | None = None) -> Any:
        """Send a DELETE request; returns the decoded response, None if empty. Raises like `get`."""
        return self._call("DELETE", path, query, None, None)

    def change(
        self,
        path: str,
        edit: Callable[[Json], ReadOnlyJson] | None = None,
        query: Query | None = None,
        headers: Headers | None = None,
        *,
        always: bool = False,
        endpoint: str = "{}/update",
    ) -> Json:
        """Update the object at `path`, and start over if another write came first. Raises like `get`.

        Args:
            path: of a service, node, secret, config or the swarm.
            edit: returns the new spec, given a copy of the current one. None if `query` says what to do, as for a
                rollback; that is retried only while the spec stays the same.
            query: further parameters.
            headers: further headers.
            always: also write if `edit` changes nothing.
            endpoint: where to post; `{}` stands for the object's path.

        Returns: the object as it was before, with the `Warnings` of the response.
        """
        found, attempts = self.get(path), 1
        if collection := path.rpartition("/")[0]:
            path = f"{collection}/{found['ID']}"
        while True:
            before = found["Spec"]
            spec = edit(json.loads(json.dumps(before))) if edit else before
            if edit and spec == before and not always:
                return dict(found)
            try:
                versioned = {"version": found["Version"]["Index"], **(query or {})}
                return {**found, **(self.post(endpoint.format(path), spec, versioned, headers) or {})}
            except RemoteError as error:
                if "out of sequence" not in error.message or attempts == MAX_UPDATE_ATTEMPTS:
                    raise
                found, attempts = self.get(path), attempts + 1
                if not edit and found["Spec"] != before:
                    raise

    def request(
        self, method: str, target: str, body: object = None, timeout_seconds: float = RESPONSE_TIMEOUT_SECONDS
    ) -> ApiResponse:
        """Send any request. Error responses are returned, not raised.

        Args:
            method: the HTTP method.
            target: path and query, with or without the API version.
            body: bytes are sent as a tar archive, anything else as JSON, None without a body.
            timeout_seconds: limit for each single read and write.

        Raises:
            DaemonUnreachable: no daemon answers.
        """
        headers = {"Content-Type": "application/x-tar"} if isinstance(body, bytes) else _JSON
        with self._reading(self._send(method, target, _encode(body), headers, timeout_seconds)) as response:
            raw = response.read()
        is_json = response.header("Content-Type").startswith("application/json") and raw.strip()
        return ApiResponse(response.status, response.headers, _decode(raw) if is_json else raw.decode(errors="replace"))

    def stream(
        self, method: str, path: str, query: Query | None = None, body: Body = b"", headers: Headers | None = None
    ) -> AbstractContextManager[Response]:
        """Return a streamed response, without a time limit, for use in `with`. Raises like `get`."""
        return self._reading(self._open(method, path, query, body, headers or {}, None))

    def follow(self, path: str, query: Query | None = None) -> Response:
        """Send a GET request for a stream that another thread may close. Raises like `get`."""
        return self._open("GET", path, query, b"", {}, None)

    def hijack(self, path: str, body: object = None, query: Query | None = None) -> closing[Response]:
        """Send a POST request that upgrades to a program's streams, for use in `with`. Raises like `get`."""
        headers = {**_JSON, "Connection": "Upgrade", "Upgrade": "tcp"}
        response = self._open("POST", path, query, _encode(body), headers, self._timeout_seconds)
        response.connection.settimeout(None)
        return closing(response)

    def _call(self, method: str, path: str, query: Query | None, body: object, headers: Headers | None) -> Any:
        # a network is removed only after its last tasks, whose grace periods may have any length
        seconds = None if method == "DELETE" and path.startswith("/networks/") else self._timeout_seconds
        sent = {**(_JSON if body is not None else {}), **(headers or {})}
        with self._reading(self._open(method, path, query, _encode(body), sent, seconds)) as response:
            return _decode(response.read())

    def _open(
        self, method: str, path: str, query: Query | None, body: Body, headers: Headers, timeout_seconds: float | None
    ) -> Response:
        given = {key: _query_text(value) for key, value in (query or {}).items() if value is not None}
        target = quote(path, safe="/@:+") + (f"?{urlencode(given, doseq=True)}" if given else "")
        is_own_api = path.startswith("/shoal/") and not self._name
        if is_own_api and not self._is_version_checked:
            self._check_version()
        version = "" if self._name else f"/v{API_VERSION}"
        if method != "GET":
            headers = {AUTHOR_HEADER: quote(author(), safe="@", errors="replace"), **headers}
        response = self._send(method, version + target, body, headers, timeout_seconds)
        if response.status >= 400:
            with self._reading(response):
                found = _decode(response.read()) or f"{response.status} {response.reason}"
            message = str(found.get("message", found) if isinstance(found, dict) else found)
            if is_own_api and message == "page not found":
                raise UnknownRequest
            prefix = f"{self._name}: " if self._name else ""
            raise RemoteError(prefix + message, response.status, is_quoted=not prefix)
        if self._warn is not None and response.header(STALE_HEADER):
            self._warn(STALE)
        if self._warn is not None and (warning := response.header(WARNING_HEADER)):
            self._warn(warning)
        return response

    def _check_version(self) -> None:
        """Refuse a daemon that is older than the predecessor, before it misreads a request."""
        for component in self.get("/version").get("Components", ()):
            if component["Name"] == "Shoal" and (reason := why_too_old("the daemon", component["Version"])):
                raise ShoalError(reason)
        self._is_version_checked = True

    def _send(self, method: str, target: str, body: Body, headers: Headers, timeout_seconds: float | None) -> Response:
        is_read, may_fail_over = method in ("GET", "HEAD"), self._failover is not None
        if is_read:
            headers = {ACCEPTS_STALE_HEADER: "true", **headers}
        while True:
            connection = kept = self._idle_connection()
            try:
                connection = kept or self.dialer.connect()
                if self._failover is not None:
                    self._failover.check_request(method, target)
                connection.settimeout(timeout_seconds)
                return exchange(connection, method, target, {"Host": self._host_header, **headers}, body)
            except BaseException as error:
                if connection is not None:
                    connection.close()
                if not isinstance(error, OSError):
                    raise
                if isinstance(error, TimeoutError):
                    # the SSH login may be dead, as after a laptop's sleep
                    self.close()
                # only a read is sent again: a write may have been carried out before the connection broke
                if is_read and kept and isinstance(error, ConnectionError):
                    continue
                if not (is_read and may_fail_over and connection is not None):
                    raise self._explain_request(error, timeout_seconds, connection is not None, is_read) from error
                may_fail_over = False
                self.close()

    def _explain_request(
        self, error: OSError, timeout_seconds: float | None, is_sent: bool, is_read: bool
    ) -> DaemonUnreachable:
        if self._failover is None:
            return self._explain(error, timeout_seconds if is_sent else None)
        if not is_sent:
            return DaemonUnreachable(f"cannot connect to any of the hosts: {error}")
        doubt = "" if is_read else ". The change may have been made, so it was not sent to another host: check first"
        return DaemonUnreachable(self._explain(error, None).message + doubt)

    def _idle_connection(self) -> socket.socket | None:
        with suppress(IndexError):
            while True:
                connection, idle_since = self._idle.pop()
                with selectors.DefaultSelector() as selector:
                    selector.register(connection, selectors.EVENT_READ)
                    # an idle connection is readable only if the daemon has closed it
                    if not selector.select(0) and time.time() - idle_since < MAX_IDLE_SECONDS:
                        return connection
                connection.close()
        return None

    @contextmanager
    def _reading(self, response: Response) -> Iterator[Response]:
        try:
            yield response
        except (ConnectionError, TimeoutError) as error:
            raise self._explain(error, response.connection.gettimeout()) from error
        finally:
            if response.is_reusable:
                self._idle.append((response.detach(), time.time()))
            else:
                response.close()

    def _explain(self, error: OSError, timeout_seconds: float | None) -> DaemonUnreachable:
        if self._name:
            return DaemonUnreachable(f"{self._name} doesn't answer: is it running? ({error})")
        if isinstance(error, PermissionError):
            return DaemonUnreachable(
                f"permission denied at {self.host}: run as root, or add your user to the socket's group"
            )
        if isinstance(error, TimeoutError) and timeout_seconds:
            return DaemonUnreachable(f"the daemon at {self.host} did not answer within {timeout_seconds:.0f} s")
        if isinstance(error, FileNotFoundError | ConnectionRefusedError):
            return DaemonUnreachable(
                f"Cannot connect to the daemon at {self.host}. Is shoald running? "
                "(-H, SHOAL_HOST or DOCKER_HOST set its address)"
            )
        if isinstance(error, ConnectionError):
            return DaemonUnreachable(
                f"the daemon at {self.host} closed the connection before the response was complete"
            )
        return DaemonUnreachable(f"cannot connect to the daemon at {self.host}: {error}")


def _close_all(idle: list[tuple[socket.socket, float]]) -> None:
    with suppress(IndexError):
        while True:
            idle.pop()[0].close()


def _encode(body: object) -> bytes:
    return body if isinstance(body, bytes) else b"" if body is None else json.dumps(body).encode()


def _decode(raw: bytes) -> Any:
    """Decode a body: JSON if possible, else text. A stream of JSON objects, as from imports, is text."""
    try:
        return json.loads(raw) if raw.strip() else None
    except ValueError:
        return raw.decode(errors="replace")


def _query_text(value: object) -> object:
    return json.dumps(value) if isinstance(value, Mapping) else int(value) if isinstance(value, bool) else value
