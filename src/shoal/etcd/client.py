"""A client for etcd's documented JSON gateway (`/v3/…`), which needs nothing beyond HTTP.

Integers arrive as strings and bytes in base64, which msgspec decodes. Every request here may be repeated without harm:
writes are transactions with conditions that fail the second time.
"""

from __future__ import annotations

import asyncio
import contextlib
import ssl
from collections.abc import AsyncIterator, Mapping
from typing import Any, TypeVar

import aiohttp
import msgspec
import structlog

from shoal.errors import Unavailable
from shoal.etcd.settings import EtcdAccess
from shoal.lib.host_trust import verifying_context

_log = structlog.get_logger(__name__)

CONNECT_SECONDS = 1.0
# etcd checks passwords slowly on purpose, and even more slowly under load
AUTHENTICATE_SECONDS = 10.0
MAX_LINE_BYTES = 64 << 20
MAX_QUOTED_BYTES = 300
AUTHENTICATE = "auth/authenticate"

# gRPC status codes, as the gateway passes them on
INVALID_ARGUMENT, NOT_FOUND, PERMISSION_DENIED, RESOURCE_EXHAUSTED, UNAUTHENTICATED = 3, 5, 7, 8, 16
OUT_OF_SPACE = "database space exceeded"
COMMON_NAME = "CommonName of client"
# the last is how etcd 3.4.16 words the one before it
BAD_TOKENS = ("invalid auth token", "user name is empty", "revision of auth store is old", "revision in header is old")

T = TypeVar("T")


class EtcdUnavailable(Unavailable):
    """No member of etcd has answered usefully. The request may still take effect."""


class EtcdRefused(Unavailable):
    """Etcd has refused the request, which has no effect."""


class KeyValue(msgspec.Struct, frozen=True):
    """A key with its value and the revisions that created and last changed it."""

    key: bytes = b""
    value: bytes = b""
    create_revision: int = 0
    mod_revision: int = 0
    lease: int = 0


class Header(msgspec.Struct, frozen=True):
    """Comes with every answer."""

    cluster_id: int = 0
    revision: int = 0


class RangeResponse(msgspec.Struct, frozen=True):
    """The keys of a range."""

    header: Header = Header()
    kvs: tuple[KeyValue, ...] = ()
    more: bool = False


class OperationResponse(msgspec.Struct, frozen=True):
    """The result of one operation of a transaction."""

    response_range: RangeResponse | None = None


class TransactionResponse(msgspec.Struct, frozen=True):
    """The result of a transaction: `succeeded` says which operations were executed."""

    header: Header = Header()
    succeeded: bool = False
    responses: tuple[OperationResponse, ...] = ()

    def range(self, position: int) -> tuple[KeyValue, ...]:
        """Return the keys that the operation at a position has read."""
        response = self.responses[position].response_range
        return response.kvs if response is not None else ()


class LeaseResponse(msgspec.Struct, frozen=True):
    """A lease and the seconds it has left, 0 if it has expired."""

    ID: int = 0
    TTL: int = 0


class _Problem(msgspec.Struct, frozen=True):
    """An error. Routes that stream wrap it in another, even under status 200, and older gateways say `grpc_code`."""

    message: str = ""
    error: str | _Problem = ""
    code: int = 0
    grpc_code: int = 0


class _KeptAlive(msgspec.Struct, frozen=True):
    result: LeaseResponse | None = None
    error: _Problem | None = None


class Event(msgspec.Struct, frozen=True):
    """A change of a key: `type` is PUT or DELETE."""

    kv: KeyValue = KeyValue()
    type: str = "PUT"


class WatchResponse(msgspec.Struct, frozen=True):
    """Changes, or the end of the watch. `compact_revision`: earlier changes are no longer known to etcd."""

    header: Header = Header()
    created: bool = False
    canceled: bool = False
    compact_revision: int = 0
    cancel_reason: str = ""
    events: tuple[Event, ...] = ()


class _WatchLine(msgspec.Struct, frozen=True):
    result: WatchResponse | None = None
    error: _Problem | None = None


class _Token(msgspec.Struct, frozen=True):
    token: str = ""


class _TokenExpired(Exception):
    pass


def end_of(prefix: bytes) -> bytes:
    """Return the end of the range of all keys with a prefix, which must not end with the byte 255."""
    return prefix[:-1] + bytes([prefix[-1] + 1])


class EtcdClient:
    """Sends requests to the members of an etcd, to the next one if one doesn't answer.

    Args:
        access: the members and credentials.
        seconds: how long a member may take to answer.
    """

    def __init__(self, access: EtcdAccess, seconds: float) -> None:
        self._access = access
        self._seconds = seconds
        self._session: aiohttp.ClientSession | None = None
        self._position = 0
        self._token = ""

    async def close(self) -> None:
        """Close all connections."""
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    # -- requests

    async def range(self, key: bytes, end: bytes = b"", limit: int = 0, keys_only: bool = False) -> RangeResponse:
        """Read keys from `key` up to `end` (exclusive), or the single key, including every acknowledged write."""
        body = {"key": key, "range_end": end, "limit": limit, "keys_only": keys_only}
        return await self._call("kv/range", body, RangeResponse)

    async def transact(
        self, conditions: list[dict[str, Any]], operations: list[dict[str, Any]], otherwise: list[dict[str, Any]]
    ) -> TransactionResponse:
        """Execute `operations` if all conditions hold, else those of `otherwise`."""
        body = {"compare": conditions, "success": operations, "failure": otherwise}
        return await self._call("kv/txn", body, TransactionResponse)

    async def grant_lease(self, seconds: int) -> int:
        """Create a lease and return its id."""
        return (await self._call("lease/grant", {"TTL": seconds}, LeaseResponse)).ID

    async def keep_alive(self, lease: int) -> bool:
        """Renew a lease; return False if it has expired."""
        response = await self._call("lease/keepalive", {"ID": lease}, _KeptAlive)
        return response.result is not None and response.result.TTL > 0

    async def revoke(self, lease: int) -> None:
        """End a lease and delete its keys. Raises EtcdRefused if it has ended already."""
        await self._call("lease/revoke", {"ID": lease}, Header)

    async def _call(self, path: str, body: Mapping[str, Any], kind: type[T]) -> T:
        """Send a request to the current member, and to each of the others until one answers.

        Raises:
            EtcdUnavailable: none does; the message tells why the last one didn't.
            EtcdRefused: the request was refused.
        """
        error = EtcdUnavailable("etcd has no members")
        for _ in range(len(self._access.endpoints)):
            try:
                return await self._request(path, body, kind)
            except EtcdUnavailable as found:
                error = found
                await self.try_next()
        raise error

    async def try_next(self) -> None:
        """Use another member from now on. Certificates are read again, because they may have been renewed."""
        self._position = (self._position + 1) % len(self._access.endpoints)
        if self._access.uses_tls:
            await self.close()

    @property
    def _endpoint(self) -> str:
        return self._access.endpoints[self._position]

    async def _request(self, path: str, body: Mapping[str, Any], kind: type[T]) -> T:
        for _ in range(2):
            try:
                async with self._post(path, msgspec.json.encode(body), self._seconds) as response:
                    content = await response.read()
                    self._check(response.status, content)
                decoded = msgspec.json.decode(content, type=kind, strict=False)
                if isinstance(decoded, _KeptAlive) and decoded.result is None:
                    raise self._error_of(decoded.error or _Problem("it has sent neither a lease nor an error"))
                return decoded
            except _TokenExpired:
                self._token = ""
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                raise EtcdUnavailable(self._explain(error)) from error
            except msgspec.DecodeError as error:
                raise EtcdUnavailable(f"{self._endpoint} does not answer like etcd 3.4 or newer: {error}") from error
        raise EtcdRefused(f"etcd ({self._endpoint}) does not accept the user {self._access.user!r}")

    def _explain(self, error: BaseException) -> str:
        if isinstance(error, aiohttp.ClientConnectorCertificateError):
            reason = f"its certificate is not valid: {error.certificate_error}"
        elif isinstance(error, aiohttp.ClientConnectorError):
            reason = error.os_error.strerror or str(error.os_error)
        elif isinstance(error, TimeoutError):
            reason = "it does not answer in time"
        else:
            reason = str(error) or type(error).__name__
        return f"etcd ({self._endpoint}) cannot be used: {reason}"

    def _check(self, status: int, content: bytes) -> None:
        """Raise an error unless the answer is a success."""
        if status == 200:
            return
        try:
            problem = msgspec.json.decode(content, type=_Problem)
        except msgspec.DecodeError:
            text = " ".join(content[:MAX_QUOTED_BYTES].decode(errors="replace").split())
            problem = _Problem(message=f"status {status}: {text}" if text else f"status {status}")
        raise self._error_of(problem)

    def _error_of(self, problem: _Problem) -> Exception:
        while isinstance(problem.error, _Problem):
            problem = problem.error
        message = (problem.message or problem.error).removeprefix("etcdserver: ")
        if self._access.user and any(words in message for words in BAD_TOKENS):
            return _TokenExpired()
        if OUT_OF_SPACE in message:
            return EtcdRefused(
                "etcd is out of space and refuses changes (alarm NOSPACE): compact and defragment it, "
                "then run `etcdctl alarm disarm`"
            )
        if COMMON_NAME in message:
            return EtcdRefused(
                f"etcd ({self._endpoint}) has users, and so refuses a client certificate with a Common Name: "
                f"give --store-cert one without ({message})"
            )
        if (problem.code or problem.grpc_code) in (INVALID_ARGUMENT, NOT_FOUND, PERMISSION_DENIED, UNAUTHENTICATED):
            return EtcdRefused(f"etcd ({self._endpoint}) refuses the request: {message}")
        return EtcdUnavailable(f"etcd ({self._endpoint}) cannot be used: {message}")

    # -- watching

    async def watch(self, requests: list[dict[str, Any]]) -> AsyncIterator[WatchResponse]:
        """Yield the changes that `requests` ask for until the connection ends. Raises like `range`."""
        body = b"\n".join(msgspec.json.encode({"create_request": request}) for request in requests)
        decoder = msgspec.json.Decoder(_WatchLine, strict=False)
        try:
            async with self._post("watch", body, None) as response:
                if response.status != 200:
                    self._check(response.status, await response.read())
                async for line in _lines(response):
                    decoded = decoder.decode(line)
                    if decoded.result is None:
                        raise self._error_of(decoded.error or _Problem("it has ended the watch"))
                    if self._access.user and any(words in decoded.result.cancel_reason for words in BAD_TOKENS):
                        raise _TokenExpired
                    yield decoded.result
        except _TokenExpired:
            self._token = ""
            raise EtcdUnavailable("the session with etcd has expired") from None
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise EtcdUnavailable(self._explain(error)) from error
        except msgspec.DecodeError as error:
            raise EtcdUnavailable(f"{self._endpoint} does not answer like etcd 3.4 or newer: {error}") from error

    # -- connections

    @contextlib.asynccontextmanager
    async def _post(self, path: str, body: bytes, seconds: float | None) -> AsyncIterator[aiohttp.ClientResponse]:
        """Send a request to the current member, as the user if there is one."""
        if self._access.user and not self._token and path != AUTHENTICATE:
            self._token = await self._authenticate()
        if self._session is None:
            connector = aiohttp.TCPConnector(limit=0, ssl=self._tls_context() if self._access.uses_tls else True)
            self._session = aiohttp.ClientSession(connector=connector)
        scheme = "https" if self._access.uses_tls else "http"
        async with self._session.post(
            f"{scheme}://{self._endpoint}/v3/{path}",
            data=body,
            headers={"Authorization": self._token} if self._token else {},
            timeout=aiohttp.ClientTimeout(total=seconds, sock_connect=CONNECT_SECONDS),
        ) as response:
            yield response

    def _tls_context(self) -> ssl.SSLContext:
        """Return a context with the files as they are now. Raises OSError."""
        access = self._access
        context = verifying_context(cafile=access.ca_certificate)
        if access.certificate is not None:
            context.load_cert_chain(access.certificate, access.key)
        return context

    async def _authenticate(self) -> str:
        """Return a token for the user. Raises EtcdRefused, OSError, ClientError."""
        file = self._access.password_file
        password = (await asyncio.to_thread(file.read_text)).rstrip("\n") if file is not None else ""
        body = msgspec.json.encode({"name": self._access.user, "password": password})
        async with self._post(AUTHENTICATE, body, AUTHENTICATE_SECONDS) as response:
            content = await response.read()
            self._check(response.status, content)
        return msgspec.json.decode(content, type=_Token).token


async def _lines(response: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
    """Yield lines of any length; aiohttp's own reader refuses long ones."""
    buffer = bytearray()
    async for piece in response.content.iter_any():
        buffer += piece
        while (end := buffer.find(b"\n")) >= 0:
            line = bytes(buffer[:end])
            del buffer[: end + 1]
            if line:
                yield line
        if len(buffer) > MAX_LINE_BYTES:
            raise EtcdUnavailable("etcd has sent a line that is too long")
