"""A small synchronous client for the daemon's HTTP API.

Short requests to this machine's daemon take the way of `local_request`. Connections for all others come from `dialing`,
which is imported only for them.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import IO, TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote, urlencode

from shoal.client.local_request import send_request
from shoal.errors import ShoalError

if TYPE_CHECKING:
    import http.client

    from shoal.client.dialing import Dialer, TlsFiles
    from shoal.client.hijacking import HijackedStream
    from shoal.client.streamed_response import FollowedResponse

UNIX_SCHEME = "unix://"
DEFAULT_HOST = "unix:///run/shoal/shoal.sock"
API_VERSION = "1.50"
CHUNK_BYTES = 65536
# for ordinary responses; streams may be silent for any time
RESPONSE_TIMEOUT_SECONDS = 90.0

# docker's prefix for errors of its daemon
REFUSAL = "Error response from daemon:"
STALE_HEADER = "X-Shoal-Stale"
STALE = "the swarm has no leader: this is the last known state of the manager that answered, and may be outdated"

# a tuple becomes one parameter per value
Query = Mapping[str, str | int | bool | tuple[str, ...] | None]
Body = bytes | IO[bytes] | Iterable[bytes]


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


class ApiResponse(NamedTuple):
    """A response, possibly an error: status, headers, and the body as JSON if possible, else as text."""

    status: int
    headers: Mapping[str, str]
    body: Any


class DaemonUnreachable(ShoalError):
    """No daemon answers at the address."""


class Client:
    """Sends requests to a daemon, each over its own connection.

    Args:
        host: see `make_dialer`.
        warn: called with a warning about a response, such as outdated data.
        tls: certificates for `tcp://`; None for no TLS.
    """

    def __init__(
        self, host: str = DEFAULT_HOST, warn: Callable[[str], None] | None = None, tls: TlsFiles | None = None
    ) -> None:
        self._warn = warn
        self._tls = tls
        self.host = host
        self._socket_path = host.removeprefix(UNIX_SCHEME) if host.startswith(UNIX_SCHEME) else ""
        if not self._socket_path:
            # refuses an invalid address at once
            self._dialer  # noqa: B018

    @cached_property
    def _dialer(self) -> Dialer:
        from shoal.client.dialing import make_dialer

        return make_dialer(self.host, self._tls)

    def get(self, path: str, query: Query | None = None, headers: Mapping[str, str] | None = None) -> Any:
        """Send a GET request and return the decoded JSON.

        Raises:
            RemoteError: the daemon returned an error.
            DaemonUnreachable: no daemon answers.
        """
        return self._read_response("GET", path, query, None, headers)

    def post(
        self, path: str, body: object = None, query: Query | None = None, headers: Mapping[str, str] | None = None
    ) -> Any:
        """Send `body` as JSON; returns the decoded response, None if empty. Raises like `get`."""
        return self._read_response("POST", path, query, body, headers)

    def delete(self, path: str, query: Query | None = None) -> Any:
        """Send a DELETE request; returns the decoded response, None if empty. Raises like `get`."""
        # a network goes only after its last tasks, whose grace periods may have any length
        timeout_seconds = None if path.startswith("/networks/") else RESPONSE_TIMEOUT_SECONDS
        return self._read_response("DELETE", path, query, timeout_seconds=timeout_seconds)

    def _read_response(
        self,
        method: str,
        path: str,
        query: Query | None,
        body: object = None,
        headers: Mapping[str, str] | None = None,
        timeout_seconds: float | None = RESPONSE_TIMEOUT_SECONDS,
    ) -> Any:
        content = json.dumps(body).encode() if body is not None else None
        sent = {"Content-Type": "application/json", **(headers or {})} if content is not None else dict(headers or {})
        if self._socket_path:
            raw = self._request_locally(method, _target(path, query), content, sent, timeout_seconds)
        else:
            with self._exchange(method, path, query, content, sent, timeout_seconds) as response:
                raw = response.read()
        try:
            return json.loads(raw) if raw.strip() else None
        except ValueError:
            return raw.decode(errors="replace")

    def _request_locally(
        self, method: str, target: str, content: bytes | None, headers: Mapping[str, str], timeout_seconds: float | None
    ) -> bytes:
        try:
            response = send_request(self._socket_path, method, target, content, headers, timeout_seconds)
        except (ConnectionRefusedError, FileNotFoundError) as error:
            raise self._explain(error) from error
        except ConnectionError as error:
            raise self._cut_short() from error
        except OSError as error:
            raise self._explain(error) from error
        if response.status >= 400:
            raise _refusal(response.status, response.reason, response.body)
        self._warn_if_stale(response.headers.get(STALE_HEADER.lower()))
        return response.body

    def _warn_if_stale(self, mark: str | None) -> None:
        if mark and self._warn is not None:
            self._warn(STALE)

    def _cut_short(self) -> DaemonUnreachable:
        return DaemonUnreachable(f"the daemon at {self.host} closed the connection before the response was complete")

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
        from http.client import HTTPException

        content = body if isinstance(body, bytes) else json.dumps(body).encode() if body is not None else None
        kind = "application/x-tar" if isinstance(body, bytes) else "application/json"
        connection = self._dialer.connect(timeout_seconds)
        try:
            connection.request(method, target, content, {"Content-Type": kind})
            response = connection.getresponse()
            raw = response.read()
        except (OSError, HTTPException) as error:
            raise self._explain(error, timeout_seconds) from error
        finally:
            connection.close()
        return ApiResponse(
            response.status, dict(response.headers), _decode(raw, response.getheader("Content-Type") or "")
        )

    @contextmanager
    def stream(
        self,
        method: str,
        path: str,
        query: Query | None = None,
        body: Body | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Iterator[http.client.HTTPResponse]:
        """Yield a streamed response, without a time limit. Raises like `get`."""
        with self._exchange(method, path, query, body, dict(headers or {}), None) as response:
            yield response

    def follow(self, path: str, query: Query | None = None) -> FollowedResponse:
        """Send a GET request for a stream that another thread may end. Raises like `get`; the caller closes it."""
        from http.client import HTTPException

        from shoal.client.streamed_response import FollowedResponse

        connection = self._dialer.connect(None)
        try:
            connection.connect()
            followed_socket = connection.sock
            connection.request("GET", _target(path, query))
            response = connection.getresponse()
            if response.status >= 400:
                raise _refusal(response.status, response.reason, response.read())
        except (OSError, HTTPException) as error:
            connection.close()
            raise self._explain(error) from error
        except BaseException:
            connection.close()
            raise
        return FollowedResponse(connection, response, followed_socket)

    @contextmanager
    def _exchange(
        self,
        method: str,
        path: str,
        query: Query | None,
        body: Body | None,
        headers: dict[str, str],
        timeout: float | None,
    ) -> Iterator[http.client.HTTPResponse]:
        from http.client import HTTPException

        connection = self._dialer.connect(timeout)
        try:
            try:
                connection.request(method, _target(path, query), body, headers)
                response = connection.getresponse()
            except (OSError, HTTPException) as error:
                raise self._explain(error) from error
            if response.status >= 400:
                raise _refusal(response.status, response.reason, response.read())
            self._warn_if_stale(response.getheader(STALE_HEADER))
            try:
                yield response
            except (ConnectionError, HTTPException) as error:
                raise self._cut_short() from error
        finally:
            connection.close()

    @contextmanager
    def hijack(self, path: str, body: object = None, query: Query | None = None) -> Iterator[HijackedStream]:
        """Send a POST request that upgrades to a program's streams, and yield them. Raises like `get`."""
        from http.client import HTTPException

        from shoal.client.hijacking import HijackedStream

        content = json.dumps(body).encode() if body is not None else None
        connection = self._dialer.connect(RESPONSE_TIMEOUT_SECONDS)
        headers = {"Content-Type": "application/json", "Connection": "Upgrade", "Upgrade": "tcp"}
        try:
            try:
                connection.request("POST", _target(path, query), content, headers)
                response = connection.getresponse()
            except (OSError, HTTPException) as error:
                raise self._explain(error) from error
            if response.status >= 400:
                raise _refusal(response.status, response.reason, response.read())
            yield HijackedStream(connection, response)
        finally:
            connection.close()

    def _explain(self, error: Exception, timeout_seconds: float = RESPONSE_TIMEOUT_SECONDS) -> DaemonUnreachable:
        if isinstance(error, PermissionError):
            return DaemonUnreachable(
                f"permission denied at {self.host}: run as root, or add your user to the socket's group"
            )
        if isinstance(error, TimeoutError):
            return DaemonUnreachable(f"the daemon at {self.host} did not answer within {timeout_seconds:.0f} s")
        if isinstance(error, FileNotFoundError | ConnectionRefusedError):
            return DaemonUnreachable(
                f"Cannot connect to the daemon at {self.host}. Is shoald running? "
                "(-H, SHOAL_HOST or DOCKER_HOST set its address)"
            )
        return DaemonUnreachable(f"cannot connect to the daemon at {self.host}: {error}")


def _target(path: str, query: Query | None) -> str:
    given = {key: _query_text(value) for key, value in (query or {}).items() if value is not None}
    return f"/v{API_VERSION}{quote(path, safe='/@:+')}" + (f"?{urlencode(given, doseq=True)}" if given else "")


def _decode(raw: bytes, kind: str) -> Any:
    """Decode a body: JSON if possible, else text. A stream of JSON objects, as from imports, is text."""
    if kind.startswith("application/json") and raw.strip():
        with suppress(ValueError):
            return json.loads(raw)
    return raw.decode(errors="replace")


def _query_text(value: str | int | bool | tuple[str, ...]) -> str | tuple[str, ...]:
    if isinstance(value, tuple):
        return value
    if isinstance(value, bool):
        return "1" if value else "0"
    return str(value)


def _refusal(status: int, reason: str, raw: bytes) -> RemoteError:
    try:
        message = json.loads(raw)["message"]
    except (ValueError, KeyError, TypeError):
        message = raw.decode(errors="replace").strip() or f"{status} {reason}"
    return RemoteError(str(message), status)
