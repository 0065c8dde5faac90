"""Client for the node port of managers: calls, links, and explanations of refused connections.

A follower that can't handle a call names the leader; the call is then repeated there, once. A manager that this
node can't reach is reached through another one (`tunnel.py`).
"""

from __future__ import annotations

import asyncio
import datetime as dt
import socket
import ssl
from collections.abc import AsyncIterable, Callable, Mapping
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple, TypeVar
from urllib.parse import unquote, urlencode

import msgspec
from aiohttp import (
    ClientConnectionError,
    ClientConnectorCertificateError,
    ClientConnectorError,
    ClientError,
    ClientResponse,
    ClientSession,
    ClientTimeout,
    ClientWebSocketResponse,
    DummyCookieJar,
    ServerDisconnectedError,
    TraceConfig,
    TraceRequestHeadersSentParams,
    WSServerHandshakeError,
)
from cryptography import x509
from yarl import URL

from shoal.errors import NotLeader, ShoalError, Unavailable, make_error
from shoal.lib.addresses import host_of
from shoal.lib.supervise import cancel_and_wait
from shoal.model.base import Struct
from shoal.model.node_port import RefusedCall, RootResponse
from shoal.rpc.attempts import connect_insistently
from shoal.rpc.connector import ManagerConnector
from shoal.rpc.paths import ManagerPaths
from shoal.rpc.port import MEDIA_TYPE, REFUSAL_HEADERS
from shoal.rpc.successors import Successors
from shoal.rpc.tls import MANAGER_NAME, unverified_context
from shoal.rpc.tunnel import TUNNEL_PATH, TunnelEnd
from shoal.rpc.websocket import MAX_FRAME_BYTES, FrameSocket, WebSocketLink

CONNECT_TIMEOUT_SECONDS = 5.0
CALL_TIMEOUT_SECONDS = 20.0
MAX_REDIRECTS = 3
# at 20 % loss in each direction, a third of all attempts get no answer
SEARCH_ATTEMPTS = 10
ROOT_PATH = "/root"

A = TypeVar("A", bound=Struct)
_encoder = msgspec.msgpack.Encoder()


class RequestProgress:
    """The progress of a request. `sent`: some of its bytes may have arrived."""

    def __init__(self) -> None:
        self.sent = False


async def _note_sent(
    _session: ClientSession, context: SimpleNamespace, parameters: TraceRequestHeadersSentParams
) -> None:
    progress = getattr(context, "trace_request_ctx", None)
    if not isinstance(progress, RequestProgress):
        return
    if progress.sent and parameters.method == "DELETE":
        # aiohttp repeats a DELETE if the connection closes before the response. The first one may have been carried
        # out, and the second would then report that the object doesn't exist.
        raise ServerDisconnectedError
    progress.sent = True


class _Pool(NamedTuple):
    """The kind of a connection. A lasting link never reuses that of a call, whose path may have broken since."""

    may_tunnel: bool = True
    may_stall: bool = False
    is_for_calls: bool = False


_CALLS = _Pool(is_for_calls=True)


class Dialer:
    """Connects to managers with this node's certificate (or without one, while it joins).

    Args:
        context: TLS settings.
        certificate: the node's own certificate file, used to explain refusals; None while it has none.
    """

    def __init__(self, context: ssl.SSLContext, certificate: Path | None = None) -> None:
        self._context = context
        self._certificate = certificate
        self.paths = ManagerPaths()
        self._sessions: dict[_Pool, ClientSession] = {}
        self._successors = Successors(self.paths, self._open_successor)
        self._tunnels: set[asyncio.Task[None]] = set()
        self._is_closed = False

    def _session(self, pool: _Pool) -> ClientSession:
        if self._is_closed:
            raise ClientConnectionError("this node has closed its connections")
        if pool not in self._sessions:
            tracing = TraceConfig()
            tracing.on_request_headers_sent.append(_note_sent)
            self._sessions[pool] = ClientSession(
                connector=self._connector(pool),
                timeout=ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_SECONDS),
                trace_configs=[tracing],
                cookie_jar=DummyCookieJar(),
            )
        return self._sessions[pool]

    def _connector(self, pool: _Pool) -> ManagerConnector:
        open_tunnel = partial(self._open_tunnel, may_stall=pool.may_stall) if pool.may_tunnel else None
        return ManagerConnector(self.paths, open_tunnel, pool.may_stall)

    def download_connector(self) -> ManagerConnector:
        """Return a connector for an HTTP client that downloads from managers. That client closes it."""
        return self._connector(_Pool(may_stall=True))

    def renew(self, context: ssl.SSLContext) -> None:
        """Use other certificates for new connections."""
        self._context = context

    async def close(self) -> None:
        """Close all connections."""
        self._is_closed = True
        await self._successors.stop()
        for session in self._sessions.values():
            await session.close()
        await cancel_and_wait(*self._tunnels)

    async def call(
        self, address: str, path: str, body: Struct, response: type[A], timeout_seconds: float = CALL_TIMEOUT_SECONDS
    ) -> A:
        """Call the manager at `address` (host:port), or the leader that it names.

        Raises:
            Unavailable: no manager answers, or the TLS handshake failed (the message names cause and remedy).
            ShoalError: the manager's refusal.
        """
        data = _encoder.encode(body)
        tried = set()
        while True:
            tried.add(address)
            try:
                return msgspec.msgpack.decode(await self._post(address, path, data, timeout_seconds), type=response)
            except NotLeader as error:
                if not error.leader_address or error.leader_address in tried or len(tried) > MAX_REDIRECTS:
                    raise
                address = error.leader_address

    async def is_listening(self, address: str, timeout_seconds: float) -> bool:
        """Return whether the host at `address` accepts a connection. Its kernel does, even if the manager is busy."""
        host, port = host_of(address), int(address.rpartition(":")[2])
        try:
            async with asyncio.timeout(timeout_seconds):
                targets = await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
                connection = await connect_insistently(targets[0], SEARCH_ATTEMPTS, timeout_seconds / SEARCH_ATTEMPTS)
        except OSError:
            return False
        connection.close()
        return True

    async def post_stream(self, address: str, path: str, chunks: AsyncIterable[bytes], timeout_seconds: float) -> None:
        """Send a stream of chunks. Raises like `call`."""
        await self._post(address, path, chunks, timeout_seconds)

    async def _post(self, address: str, path: str, data: bytes | AsyncIterable[bytes], timeout_seconds: float) -> bytes:
        try:
            async with (
                asyncio.timeout(timeout_seconds),
                self._session(_CALLS).post(
                    f"https://{address}{path}",
                    data=data,
                    headers={"Content-Type": MEDIA_TYPE},
                    ssl=self._context,
                    server_hostname=MANAGER_NAME,
                ) as response,
            ):
                content = await response.read()
        except (ClientError, OSError, TimeoutError) as error:
            raise await self._explain(address, error) from error
        if response.status != 200:
            raise _refusal(response.status, content)
        return content

    async def begin(
        self, method: str, address: str, path: str, headers: Mapping[str, str], body: bytes, progress: RequestProgress
    ) -> ClientResponse:
        """Send a request and return once the response starts. The caller reads the rest and handles aiohttp's errors.

        `progress` is updated even if the request is cancelled.
        """
        return await self._session(_CALLS).request(
            method,
            URL(f"https://{address}{path}", encoded=True),
            headers=headers,
            data=body,
            ssl=self._context,
            server_hostname=MANAGER_NAME,
            allow_redirects=False,
            trace_request_ctx=progress,
        )

    async def open_link(
        self,
        address: str,
        path: str,
        silence_timeout: Callable[[], float] | None = None,
        timeout_seconds: float = CONNECT_TIMEOUT_SECONDS,
    ) -> WebSocketLink:
        """Open a link; `silence_timeout` as for FrameSocket. Raises like `call`."""
        link = WebSocketLink(await self._open_lasting(address, path, timeout_seconds), silence_timeout)
        self._successors.watch(link.frames, address, path)
        return link

    async def open_frames(
        self, address: str, path: str, timeout_seconds: float = CONNECT_TIMEOUT_SECONDS, may_stall: bool = False
    ) -> FrameSocket:
        """Open a link that carries frames of bytes; `may_stall` as for FrameSocket. Raises like `call`."""
        if may_stall:
            return FrameSocket(await self._open(address, path, _Pool(may_stall=True), timeout_seconds), may_stall=True)
        frames = FrameSocket(await self._open_lasting(address, path, timeout_seconds))
        self._successors.watch(frames, address, path)
        return frames

    def has_successor(self, address: str, path: str) -> bool:
        """Return whether a link was ended in favour of a new one, which is open already."""
        return self._successors.is_ready(address, path)

    async def _open_lasting(self, address: str, path: str, timeout_seconds: float) -> ClientWebSocketResponse:
        return self._successors.take(address, path) or await self._open(address, path, _Pool(), timeout_seconds)

    async def _open_successor(self, address: str, path: str, may_tunnel: bool) -> ClientWebSocketResponse:
        return await self._open(address, path, _Pool(may_tunnel=may_tunnel))

    async def open_hop(self, address: str, path: str, query: Mapping[str, str], may_stall: bool) -> FrameSocket:
        """Open one hop of a tunnel, which is always direct. Raises like `call`."""
        target = f"{path}?{urlencode({**query, 'may-stall': int(may_stall)})}"
        web_socket = await self._open(address, target, _Pool(may_tunnel=False, may_stall=may_stall))
        return FrameSocket(web_socket, may_stall=may_stall)

    async def _open_tunnel(self, intermediary: str, address: str, may_stall: bool) -> TunnelEnd:
        hop = await self.open_hop(intermediary, TUNNEL_PATH, {"target": address}, may_stall)
        try:
            end = TunnelEnd(hop, intermediary=intermediary)
        except OSError:
            hop.close()
            raise
        carrying = asyncio.create_task(end.carry(), name="tunnel")
        self._tunnels.add(carrying)
        carrying.add_done_callback(self._tunnels.discard)
        return end

    async def _open(
        self, address: str, path: str, pool: _Pool, timeout_seconds: float = CONNECT_TIMEOUT_SECONDS
    ) -> ClientWebSocketResponse:
        try:
            async with asyncio.timeout(timeout_seconds):
                return await self._session(pool).ws_connect(
                    f"https://{address}{path}",
                    ssl=self._context,
                    server_hostname=MANAGER_NAME,
                    max_msg_size=MAX_FRAME_BYTES,
                    autoping=True,
                )
        except WSServerHandshakeError as error:
            headers: Mapping[str, str] = error.headers or {}
            reason = next((unquote(headers[name]) for name in REFUSAL_HEADERS if name in headers), "")
            if not reason:
                raise Unavailable(f"there is no manager of a swarm at {address} (status {error.status})") from error
            raise make_error(error.status, reason) from error
        except (ClientError, OSError, TimeoutError) as error:
            raise await self._explain(address, error) from error

    async def _explain(self, address: str, error: Exception) -> Unavailable:
        """Explain why a manager could not be reached. A refused certificate, for example, looks like a plain
        disconnect.
        """
        if isinstance(error, TimeoutError):
            return Unavailable(f"the manager at {address} did not answer in time")
        if isinstance(error, ClientConnectorCertificateError):
            return Unavailable(
                f"the manager at {address} has a certificate that this node does not trust "
                f"({error.certificate_error}): it belongs to another swarm, or the root CA was rotated while this node "
                "was down. In the latter case, leave the swarm and join again"
            )
        if isinstance(error, ClientConnectorError) and not isinstance(error.os_error, ssl.SSLError):
            return Unavailable(f"cannot reach the manager at {address}: {error.os_error.strerror or error.os_error}")
        if self._certificate is not None:
            reason = await asyncio.to_thread(_certificate_problem, self._certificate)
            if reason:
                return Unavailable(f"the manager at {address} refused this node: {reason}")
        return Unavailable(f"the manager at {address} closed the connection: {error or type(error).__name__}")


def _certificate_problem(path: Path) -> str:
    certificate = x509.load_pem_x509_certificate(path.read_bytes())
    now = dt.datetime.now(dt.UTC)
    if certificate.not_valid_after_utc <= now:
        return (
            f"its certificate expired at {certificate.not_valid_after_utc:%Y-%m-%d %H:%M:%S} UTC: "
            "leave the swarm (docker swarm leave) and join again"
        )
    if certificate.not_valid_before_utc > now:
        return f"its certificate is not valid before {certificate.not_valid_before_utc}: set this host's clock"
    return ""


def _refusal(status: int, content: bytes) -> ShoalError:
    try:
        refusal = msgspec.msgpack.decode(content, type=RefusedCall)
    except msgspec.DecodeError:
        return Unavailable(f"there is no manager of a swarm there (status {status})")
    if refusal.leader_address:
        return NotLeader(refusal.message, refusal.leader_address)
    return make_error(status, refusal.message)


async def fetch_root(address: str, curve: str = "") -> str:
    """Fetch the root CA (PEM) of the swarm of the manager at `address`, without verifying it. Raises Unavailable."""
    dialer = Dialer(unverified_context(curve))
    try:
        return (
            await dialer.call(address, ROOT_PATH, RootResponse(root=""), RootResponse, CONNECT_TIMEOUT_SECONDS)
        ).root
    finally:
        await dialer.close()
